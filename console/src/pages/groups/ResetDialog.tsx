import { useMemo, useState } from "preact/hooks";
import { request } from "../../api/http";
import { useLive } from "../../api/live";
import type { GroupDetails, Schemas } from "../../api/types";
import { useRequest } from "../../api/useRequest";
import { Dialog } from "../../components/Dialog";
import { Choices, Input, Select } from "../../components/Fields";
import { Offset, Unknown } from "../../components/Figure";
import { ErrorNotice, Notice, Skeleton } from "../../components/States";
import { Table } from "../../components/Table";
import { count, dateTimeSeconds, inputTime, plural } from "../../lib/format";
import { path } from "../../lib/url";

type Result = Schemas["ResetResult"];
type Change = Schemas["PartitionReset"];

const MAX_PREVIEW_ROWS = 200;
/** A number is the minutes before now. */
const POSITIONS = [
  ["10", "10 minutes ago"],
  ["60", "1 hour ago"],
  ["1440", "1 day ago"],
  ["earliest", "Earliest"],
  ["latest", "Latest"],
  ["time", "Time"],
  ["offset", "Offset"],
  ["shift", "Shift"],
] as const;

export function ResetDialog({ id }: { id: string }) {
  const [position, setPosition] = useState("10");
  const [text, setText] = useState("");
  const [topic, setTopic] = useState("");
  const [partition, setPartition] = useState("");
  // A relative time is fixed when it is chosen, so that the reset does what the preview shows.
  const to = useMemo(() => target(position, text), [position, text]);
  const reset = to && { to, topic: topic || null, partition: topic && partition ? Number(partition) : null };
  const summary = useLive<GroupDetails>(path`/groups/${id}`).data?.summary;
  const endpoint = path`/groups/${id}/reset`;
  // A failed attempt may have moved some partitions, so it needs a new preview.
  const [attempts, setAttempts] = useState(0);
  const version = [summary?.state, attempts];
  const preview = useRequest<Result>("POST", reset ? endpoint : null, { ...reset, dry_run: true }, version);
  const changes = preview.data?.partitions ?? [];
  const [topics, setTopics] = useState<string[]>([]);
  if (!topic && topics.length === 0 && changes.length > 0)
    setTopics([...new Set(changes.map((change) => change.topic))]);

  const isActive = preview.data?.active_state != null;
  const canSubmit = !preview.isPending && !isActive && changes.length > 0 && changes.every((change) => !change.error);
  const submit = async () => {
    const { partitions } = await request<Result>("POST", endpoint, reset).finally(() => setAttempts(attempts + 1));
    const failed = partitions.filter((change) => change.error);
    if (failed[0])
      throw new Error(`${failed.length} of ${partitions.length} partitions were not reset: ${failed[0].error}`);
    return `Reset ${plural(partitions.length, "partition")}: ${outcome(partitions, reset?.to)}`;
  };
  const choose = (position: string) => {
    setPosition(position);
    setText(position === "time" ? inputTime(Date.now()) : "");
  };
  const input = { value: text, onChange: setText };
  return (
    <Dialog
      title={`Reset the offsets of ${id}`}
      action="Reset offsets"
      isWide
      isDestructive
      canSubmit={canSubmit}
      onSubmit={submit}
    >
      <Choices label="New position" options={POSITIONS} value={position} onChange={choose} />
      <div class="fields">
        {position === "time" && <Input label="Local time" type="datetime-local" {...input} />}
        {position === "offset" && <Input label="New offset" pattern="[0-9]+" {...input} />}
        {position === "shift" && <Input label="Records to move by" type="number" placeholder="-100" {...input} />}
        <Select
          label="Topic"
          options={[["", "All topics of the group"], ...topics.map((name) => [name, name] as const)]}
          value={topic}
          onChange={setTopic}
        />
        {topic && (
          <Input label="Partition" type="number" min={0} placeholder="All" value={partition} onChange={setPartition} />
        )}
      </div>
      {isActive && (
        <Notice tone="warning" title="Stop the group’s consumers first">
          Running consumers would overwrite the new offsets. The reset becomes available here when they have left.
        </Notice>
      )}
      {!to ? (
        <p class="muted">Enter a value to see a preview.</p>
      ) : preview.error ? (
        <ErrorNotice error={preview.error} />
      ) : preview.data ? (
        <Preview changes={changes} to={to} isPending={preview.isPending} />
      ) : (
        <Skeleton />
      )}
    </Dialog>
  );
}

/** Returns the API's form of a position, or null if `text` is not valid for it. */
function target(position: string, text: string): Schemas["Target"] | null {
  switch (position) {
    case "earliest":
    case "latest":
      return position;
    case "time":
      return Date.parse(text) >= 0 ? { timestamp_ms: Date.parse(text) } : null;
    case "offset":
      return /^\d+$/.test(text) ? { offset: text } : null;
    case "shift":
      return /^-?\d+$/.test(text) ? { shift_by: Number(text) } : null;
    default:
      return { timestamp_ms: Date.now() - Number(position) * 60_000 };
  }
}

function distance({ old_offset, new_offset }: Change): number | null {
  return old_offset == null || new_offset == null ? null : Number(BigInt(new_offset) - BigInt(old_offset));
}

function effect(change: Change) {
  const records = distance(change);
  if (records === null) return change.error ?? <Unknown />;
  return records === 0 ? "No change" : `${records < 0 ? "Rereads" : "Skips"} ${count(Math.abs(records))}`;
}

function outcome(changes: Change[], to?: Schemas["Target"]): string {
  const sum = (sign: number) =>
    changes.reduce((total, change) => total + Math.max(sign * (distance(change) ?? 0), 0), 0);
  const time =
    typeof to === "object" && "timestamp_ms" in to ? `, to continue from ${dateTimeSeconds(to.timestamp_ms)}` : "";
  return `the group will reread ${plural(sum(-1), "record")} and skip ${count(sum(1))}${time}.`;
}

function Preview({ changes, to, isPending }: { changes: Change[]; to: Schemas["Target"]; isPending?: boolean }) {
  return (
    <div class="stack" aria-busy={isPending}>
      <p role="status">
        <b>Preview:</b> {outcome(changes, to)}
        {to === "latest" && " It will also skip the records that arrive before you confirm."}
        {changes.length > MAX_PREVIEW_ROWS &&
          ` The table shows ${MAX_PREVIEW_ROWS} of ${count(changes.length)} partitions.`}
      </p>
      <div class="card preview">
        <Table
          label="Preview"
          rows={changes.slice(0, MAX_PREVIEW_ROWS)}
          rowKey={(change) => `${change.topic} ${change.partition}`}
          columns={[
            {
              title: "Partition",
              kind: "name",
              cell: (change) => (
                <>
                  {change.topic} <span class="muted">{change.partition}</span>
                </>
              ),
            },
            {
              title: "Current offset",
              kind: "number",
              isSecondary: true,
              cell: (change) => <Offset value={change.old_offset} />,
            },
            { title: "New offset", kind: "number", cell: (change) => <Offset value={change.new_offset} /> },
            { title: "Effect", kind: "number", cell: effect },
          ]}
        />
      </div>
    </div>
  );
}
