import { request } from "../../api/http";
import type { Schemas, Topic } from "../../api/types";
import { confirmAction, Dialog } from "../../components/Dialog";
import { Input, parsePairs } from "../../components/Fields";
import { Notice } from "../../components/States";
import { plural } from "../../lib/format";
import { navigate } from "../../lib/router";
import { path } from "../../lib/url";

export function CreateTopicDialog() {
  const create = async (field: (name: string) => string) => {
    const number = (name: string) => (field(name) ? Number(field(name)) : null);
    const topic: Schemas["TopicCreation"] = {
      name: field("topic").trim(),
      partitions: number("partitions"),
      replication_factor: number("replicas"),
      configs: Object.fromEntries(parsePairs(field("settings")).map(([name, value]) => [name, value.trim()])),
    };
    await request("POST", "/topics", topic);
    navigate(path`/topics/${topic.name}`);
    return `Created the topic ${topic.name}.`;
  };
  return (
    <Dialog title="Create topic" action="Create topic" onSubmit={create}>
      <Input label="Name" name="topic" required hint="Letters, digits, dots, underscores and hyphens." />
      <div class="fields">
        <Input label="Partitions" name="partitions" type="number" min={1} placeholder="Cluster default" />
        <Input label="Replication factor" name="replicas" type="number" min={1} placeholder="Cluster default" />
      </div>
      <Input
        label="Settings"
        name="settings"
        rows={3}
        placeholder={"cleanup.policy=compact\nretention.ms=86400000"}
        hint="Optional. One NAME=VALUE on each line."
      />
    </Dialog>
  );
}

export function AddPartitionsDialog({ topic: { name, partitions } }: { topic: Topic }) {
  const add = async (field: (name: string) => string) => {
    const change: Schemas["TopicChange"] = { partitions: Number(field("partitions")) };
    await request("PATCH", path`/topics/${name}`, change);
    return `The topic ${name} now has ${plural(change.partitions, "partition")}.`;
  };
  return (
    <Dialog title="Add partitions" action="Add partitions" onSubmit={add}>
      <Input
        label="New number of partitions"
        name="partitions"
        type="number"
        min={partitions.total + 1}
        defaultValue={String(partitions.total + 1)}
        hint={`The topic ${name} has ${plural(partitions.total, "partition")}.`}
        required
      />
      <Notice tone="warning" title="This cannot be undone">
        Keys will map to different partitions, so the new records of a key can be read before its older ones.
      </Notice>
    </Dialog>
  );
}

export function confirmTopicDeletion({ name, records, groups }: Topic) {
  confirmAction({
    action: "Delete topic",
    consequence: (
      <>
        This permanently deletes <b>{name}</b> and{" "}
        {records == null ? "all its records" : `its ${plural(records, "record")}`}.
        {groups > 0 && ` It also deletes the committed offsets of ${plural(groups, "group")} in this topic.`}
      </>
    ),
    typeToConfirm: name,
    perform: async () => {
      await request("DELETE", path`/topics/${name}`);
      navigate("/topics");
      return `Deleted the topic ${name}.`;
    },
  });
}
