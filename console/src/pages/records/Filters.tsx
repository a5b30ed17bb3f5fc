import { useLayoutEffect, useState } from "preact/hooks";
import type { Topic } from "../../api/types";
import { Button } from "../../components/Button";
import { Checkbox, Input, Select } from "../../components/Fields";
import { inputTime } from "../../lib/format";
import { setQuery } from "../../lib/router";

/** The parameters that select records, and those that say where a search starts. */
export const FILTERS = ["key", "value", "json_path", "header", "match", "partition", "uncommitted"];
export const POSITION = ["order", "offset", "timestamp_ms"];

const MATCHES = [
  ["", "Contains"],
  ["exact", "Equals"],
  ["regex", "Regex"],
] as const;
const STARTS = [
  ["newest", "Newest"],
  ["oldest", "Oldest"],
  ["time", "A time"],
  ["offset", "An offset"],
] as const;

type Values = Record<string, string>;

interface Props {
  topic: Topic;
  /** The parameters in the URL. */
  applied: Values;
  isLive: boolean;
  onSubmit: () => void;
}

export function Filters({ topic, applied, isLive, onSubmit }: Props) {
  const [draft, setDraft] = useState(() => toDraft(applied));
  const [wantsMore, setWantsMore] = useState(false);
  useLayoutEffect(() => setDraft(toDraft(applied)), [JSON.stringify(applied)]);
  const bind = (name: string) => ({
    value: draft[name] ?? "",
    onChange: (value: string) => setDraft((old) => ({ ...old, [name]: value })),
  });
  const apply = (values: Values) => {
    setQuery(toParams(values), { replace: false });
    onSubmit();
  };
  const hasMore = wantsMore || Boolean(applied.json_path || applied.header || applied.uncommitted);
  return (
    <form class="card filters" role="search" onSubmit={(event) => (event.preventDefault(), apply(draft))}>
      <div class="fields">
        <div class="grow">
          <Input label="Key" placeholder="Any key" {...bind("key")} />
        </div>
        <div class="grow">
          <Input label="Value" placeholder="Any value" {...bind("value")} />
        </div>
        <Select label="Match" options={MATCHES} {...bind("match")} />
        <Input
          label="Partition"
          type="number"
          min={0}
          placeholder={topic.partitions.total > 1 ? `All ${topic.partitions.total}` : "All"}
          {...bind("partition")}
        />
        {!isLive && <Select label="Start from" options={STARTS} {...bind("start")} />}
        {!isLive && draft.start === "time" && (
          <div class="grow">
            <Input label="Local time" type="datetime-local" required {...bind("time")} />
          </div>
        )}
        {!isLive && draft.start === "offset" && <Input label="Offset" pattern="[0-9]+" required {...bind("offset")} />}
        <Button type="submit" kind="primary" icon="search">
          Search
        </Button>
      </div>
      {hasMore && (
        <div class="fields">
          <Input
            label="JSON path that the value filter applies to"
            placeholder="$.items[0].sku"
            {...bind("json_path")}
          />
          <Input label="Header" placeholder="NAME or NAME=TEXT" {...bind("header")} />
          <Checkbox
            label="Include uncommitted records"
            checked={Boolean(draft.uncommitted)}
            onChange={(checked) => bind("uncommitted").onChange(checked ? "true" : "")}
          />
        </div>
      )}
      <div class="row links">
        {!hasMore && (
          <button type="button" class="link" onClick={() => setWantsMore(true)}>
            Filter by JSON path or header
          </button>
        )}
        {Object.values(applied).some(Boolean) && (
          <button type="button" class="link" onClick={() => apply({})}>
            Clear filters
          </button>
        )}
      </div>
    </form>
  );
}

function toDraft(params: Values): Values {
  const start = params.offset ? "offset" : params.timestamp_ms ? "time" : params.order || "newest";
  return { ...params, start, time: inputTime(Number(params.timestamp_ms) || Date.now() - 600_000) };
}

function toParams(draft: Values) {
  return {
    ...Object.fromEntries(FILTERS.map((name) => [name, draft[name]])),
    order: draft.start === "oldest" && "oldest",
    offset: draft.start === "offset" && draft.offset,
    timestamp_ms: draft.start === "time" && Date.parse(draft.time ?? ""),
  };
}
