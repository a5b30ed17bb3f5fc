import { useState } from "preact/hooks";
import { request } from "../../api/http";
import type { Schemas, Topic } from "../../api/types";
import { Dialog } from "../../components/Dialog";
import { Input, parsePairs, Select } from "../../components/Fields";
import { Notice } from "../../components/States";
import { currentUrl, navigate } from "../../lib/router";
import { path } from "../../lib/url";

const FORMATS = [
  ["text", "Text or JSON"],
  ["base64", "Base64"],
  ["null", "Null (tombstone)"],
] as const;

export function ProduceDialog({ topic }: { topic: Topic }) {
  const [format, setFormat] = useState("text");
  const produce = async (field: (name: string) => string) => {
    const record: Schemas["NewRecord"] = {
      key: field("key") || null,
      value:
        format === "null"
          ? null
          : format === "base64"
            ? { encoding: "base64", data: field("value").replace(/\s/g, "") }
            : field("value"),
      headers: parsePairs(field("headers")).map(([name, value]) => ({ name, value })),
      partition: field("partition") ? Number(field("partition")) : null,
    };
    const endpoint = path`/topics/${topic.name}/records`;
    const [result] = (await request<Schemas["ProducedRecords"]>("POST", endpoint, { records: [record] })).records;
    if (!result?.offset) throw new Error(result?.error?.message ?? "The record was not written.");
    // A live tail shows the record by itself.
    if (topic.operations.includes("READ") && !currentUrl.value.searchParams.has("live")) {
      navigate(`${endpoint}/${result.partition}/${result.offset}`);
    }
    return `Produced the record to partition ${result.partition} at offset ${result.offset}.`;
  };
  return (
    <Dialog title={`Produce a record to ${topic.name}`} action="Produce" isWide onSubmit={produce}>
      <div class="fields">
        <div class="grow">
          <Input label="Key" name="key" placeholder="Null" />
        </div>
        <Input label="Partition" name="partition" type="number" min={0} placeholder="By key" />
        <Select label="Format of the value" options={FORMATS} value={format} onChange={setFormat} />
      </div>
      <Input label="Value" name="value" rows={7} disabled={format === "null"} />
      {format === "null" && (
        <Notice tone="warning" title="In a compacted topic, a tombstone deletes the earlier records of its key" />
      )}
      <Input label="Headers" name="headers" rows={2} hint="Optional. One NAME=VALUE on each line." />
    </Dialog>
  );
}
