import { useState } from "preact/hooks";
import { request } from "../../api/http";
import { useUser } from "../../api/session";
import type { Schemas } from "../../api/types";
import { Badge } from "../../components/Badge";
import { Button } from "../../components/Button";
import { confirmAction, Dialog, openDialog } from "../../components/Dialog";
import { Input, Select } from "../../components/Fields";
import { ListTable, useList } from "../../components/List";
import { Empty } from "../../components/States";
import { words } from "../../lib/format";
import { withQuery } from "../../lib/url";

type Acl = Schemas["Acl"];

/** The operations that apply to each type of resource, apart from ALL. */
const OPERATIONS: Record<string, string[]> = {
  TOPIC: ["READ", "WRITE", "CREATE", "DELETE", "ALTER", "DESCRIBE", "DESCRIBE_CONFIGS", "ALTER_CONFIGS"],
  GROUP: ["READ", "DELETE", "DESCRIBE", "DESCRIBE_CONFIGS", "ALTER_CONFIGS"],
  CLUSTER: ["DESCRIBE", "CREATE", "ALTER", "CLUSTER_ACTION", "DESCRIBE_CONFIGS", "ALTER_CONFIGS", "IDEMPOTENT_WRITE"],
  TRANSACTIONAL_ID: ["WRITE", "DESCRIBE", "TWO_PHASE_COMMIT"],
  DELEGATION_TOKEN: ["DESCRIBE"],
  USER: ["CREATE_TOKENS", "DESCRIBE_TOKENS"],
};

export function Acls() {
  const canEdit = useUser().can("ALTER");
  return (
    <ListTable
      list={useList<Acl>("/acls")}
      noun="ACLs"
      actions={
        canEdit && (
          <Button kind="primary" icon="plus" onClick={() => openDialog(<CreateDialog />)}>
            Create ACL
          </Button>
        )
      }
      empty={
        <Empty icon="access" title="No ACLs">
          An ACL allows or denies one operation on a resource.
        </Empty>
      }
      rowKey={(acl) => JSON.stringify(acl)}
      columns={[
        {
          title: "Principal",
          kind: "name",
          cell: ({ principal }) => <a href={withQuery("/access/permissions", { principal })}>{principal}</a>,
        },
        {
          title: "Permission",
          cell: ({ permission }) => (
            <Badge tone={permission === "ALLOW" ? "good" : "critical"}>{words(permission)}</Badge>
          ),
        },
        { title: "Operation", cell: (acl) => words(acl.operation) },
        { title: "Resource", kind: "text", cell: (acl) => <Resource acl={acl} /> },
        { title: "Host", cell: ({ host }) => (host === "*" ? <span class="muted">Any</span> : host) },
        canEdit && {
          title: "Actions",
          kind: "actions",
          cell: (acl) => (
            <Button kind="danger" onClick={() => confirmDeletion(acl)}>
              Delete
            </Button>
          ),
        },
      ]}
    />
  );
}

function Resource({ acl: { resource_type, resource_name, pattern_type } }: { acl: Acl }) {
  const type = words(resource_type);
  if (resource_type === "CLUSTER") return <>{type}</>;
  if (pattern_type === "LITERAL" && resource_name === "*")
    return (
      <>
        {type} <span class="muted">with any name</span>
      </>
    );
  return (
    <>
      {type} {pattern_type === "PREFIXED" && <span class="muted">with the prefix </span>}
      <code>{resource_name}</code>
    </>
  );
}

function CreateDialog() {
  const [type, setType] = useState("TOPIC");
  const options = (names: string[]) => names.map((name) => [name, words(name)] as const);
  const create = async (field: (name: string) => string) => {
    const acl: Acl = {
      principal: field("principal"),
      permission: field("permission"),
      operation: field("operation"),
      resource_type: type,
      resource_name: field("resource") || "kafka-cluster",
      pattern_type: field("pattern") || "LITERAL",
      host: field("host") || "*",
    };
    await request("POST", "/acls", acl);
    return "Created the ACL.";
  };
  return (
    <Dialog title="Create ACL" action="Create ACL" onSubmit={create}>
      <Input label="Principal" name="principal" placeholder="User:alice" hint="User:* stands for all users." required />
      <div class="fields">
        <Select label="Permission" name="permission" options={options(["ALLOW", "DENY"])} />
        <Select label="Resource type" options={options(Object.keys(OPERATIONS))} value={type} onChange={setType} />
        <Select key={type} label="Operation" name="operation" options={options([...(OPERATIONS[type] ?? []), "ALL"])} />
      </div>
      {type !== "CLUSTER" && (
        <div class="fields">
          <Input label="Resource name" name="resource" hint="The literal name * stands for all." required />
          <Select label="Pattern" name="pattern" options={options(["LITERAL", "PREFIXED"])} />
        </div>
      )}
      <Input label="Client IP address" name="host" placeholder="Any" />
    </Dialog>
  );
}

function confirmDeletion(acl: Acl) {
  confirmAction({
    action: "Delete ACL",
    consequence: (
      <>
        This ACL {acl.permission === "ALLOW" ? "allows" : "denies"} <b>{acl.principal}</b> the operation {acl.operation}{" "}
        on: <Resource acl={acl} />. Deleting it affects connected clients immediately.
      </>
    ),
    perform: () => request("DELETE", withQuery("/acls", acl)).then(() => "Deleted the ACL."),
  });
}
