// The settings of a topic, a group or a node.

import { useState } from "preact/hooks";
import { request } from "../api/http";
import type { Schemas } from "../api/types";
import { bytes, duration, words } from "../lib/format";
import { path } from "../lib/url";
import { Badge } from "./Badge";
import { Button } from "./Button";
import { Dialog, openDialog } from "./Dialog";
import { Checkbox, Input } from "./Fields";
import { Card } from "./Layout";
import { ListTable, useList } from "./List";
import { Empty, Notice, NotPermitted } from "./States";

type Setting = Schemas["Setting"];

interface Resource {
  kind: "topic" | "group" | "node";
  name: string;
}

const SOURCES: Record<string, string> = {
  DYNAMIC_TOPIC_CONFIG: "This topic",
  DYNAMIC_GROUP_CONFIG: "This group",
  DYNAMIC_BROKER_CONFIG: "Node override",
  DYNAMIC_DEFAULT_BROKER_CONFIG: "Cluster default",
  STATIC_BROKER_CONFIG: "Node startup",
  DEFAULT_CONFIG: "Default",
};
/** The source of a value that is set on the resource itself. */
const OWN_SOURCES = { topic: "DYNAMIC_TOPIC_CONFIG", group: "DYNAMIC_GROUP_CONFIG", node: "DYNAMIC_BROKER_CONFIG" };

/** `operations` are the caller's ACL operations on the resource, or on the cluster for a node. */
export function Settings({ operations, ...resource }: Resource & { operations: string[] }) {
  if (operations.includes("DESCRIBE_CONFIGS")) {
    return <SettingList {...resource} canEdit={operations.includes("ALTER_CONFIGS")} />;
  }
  return (
    <Card title="Settings">
      <NotPermitted needs={`DESCRIBE_CONFIGS on the ${resource.kind === "node" ? "cluster" : resource.kind}`} />
    </Card>
  );
}

function SettingList({ canEdit, ...resource }: Resource & { canEdit: boolean }) {
  const list = useList<Setting>(path`/configs/${resource.kind}/${resource.name}`);
  const edit = (setting: Setting) => openDialog(<EditDialog {...resource} setting={setting} />);
  return (
    <ListTable
      list={list}
      title="Settings"
      description="Settings that are not at their default come first."
      noun="settings"
      empty={<Empty title="No settings" />}
      rowKey={(setting) => setting.name}
      columns={[
        { title: "Name", kind: "text", cell: (setting) => <Name setting={setting} /> },
        { title: "Value", cell: (setting) => <Value setting={setting} /> },
        {
          title: "Source",
          cell: ({ source }) => (
            <Badge tone={source === "DEFAULT_CONFIG" ? "neutral" : "accent"} title={source}>
              {SOURCES[source] ?? words(source)}
            </Badge>
          ),
        },
        canEdit && {
          title: "Actions",
          kind: "actions",
          cell: (setting) =>
            setting.is_read_only ? (
              <span class="muted small">Read-only</span>
            ) : (
              <Button kind="quiet" label={`Edit ${setting.name}`} onClick={() => edit(setting)}>
                Edit
              </Button>
            ),
        },
      ]}
    />
  );
}

function Name({ setting: { name, documentation } }: { setting: Setting }) {
  return (
    <>
      <span class="mono setting-name">{name}</span>
      <p class="muted small clamp secondary" title={documentation ?? undefined}>
        <Documentation text={documentation} />
      </p>
    </>
  );
}

function Documentation({ text }: { text?: string | null }) {
  return <>{text?.split("`").map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part))}</>;
}

function Value({ setting: { name, value, is_sensitive } }: { setting: Setting }) {
  if (!value) return <span class="muted">{is_sensitive ? "Hidden" : value === "" ? "Empty" : "Not set"}</span>;
  const converted = inUnits(name, value);
  return (
    <div class="setting-value">
      {/* A list wraps after its commas. */}
      <span class="mono">{value.split(/(?<=,)/).flatMap((item) => [item, <wbr />])}</span>{" "}
      {converted && <span class="muted small">({converted})</span>}
    </div>
  );
}

/** Returns a large number of milliseconds or bytes in larger units. */
function inUnits(name: string, value: string): string {
  const number = Number(value);
  if (!Number.isSafeInteger(number) || number < 1000) return "";
  return name.endsWith(".ms") ? duration(number / 1000) : name.endsWith(".bytes") ? bytes(number) : "";
}

function EditDialog({ kind, name, setting }: Resource & { setting: Setting }) {
  const isClusterDefault = kind === "node" && setting.source === "DYNAMIC_DEFAULT_BROKER_CONFIG";
  const [value, setValue] = useState(setting.value ?? "");
  const [isForAllNodes, setForAllNodes] = useState(isClusterDefault);
  const [wantsRemoval, setWantsRemoval] = useState(false);
  const canRemove = isForAllNodes ? isClusterDefault : setting.source === OWN_SOURCES[kind];
  const removes = canRemove && wantsRemoval;
  const save = async () => {
    const changes: Schemas["SettingChanges"] = { [setting.name]: removes ? null : value };
    await request("PATCH", path`/configs/${kind}/${isForAllNodes ? "default" : name}`, changes);
    return `Changed ${setting.name}.`;
  };
  return (
    <Dialog title={`Edit ${setting.name}`} action="Save" onSubmit={save}>
      <p class="muted">
        <Documentation text={setting.documentation} />
      </p>
      <Input
        label="Value"
        type={setting.is_sensitive ? "password" : "text"}
        hint={inUnits(setting.name, value)}
        value={value}
        onChange={setValue}
        disabled={removes}
      />
      {kind === "node" && (
        <Checkbox label="Change the default of all nodes" checked={isForAllNodes} onChange={setForAllNodes} />
      )}
      {canRemove && <Checkbox label="Remove this override" checked={wantsRemoval} onChange={setWantsRemoval} />}
      {kind !== "group" && /^(log\.)?(retention\.(ms|bytes)|cleanup\.policy)$/.test(setting.name) && (
        <Notice tone="warning" title="This setting can delete records">
          Records that the new value does not retain are deleted permanently.
        </Notice>
      )}
    </Dialog>
  );
}
