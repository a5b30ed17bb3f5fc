import { useCluster } from "../../api/live";
import type { Schemas, Topic } from "../../api/types";
import { Badge } from "../../components/Badge";
import { Checkbox } from "../../components/Fields";
import { Figure, Offset } from "../../components/Figure";
import { ListTable, useList } from "../../components/List";
import { Empty } from "../../components/States";
import type { Column } from "../../components/Table";
import { bytes, count } from "../../lib/format";
import { useQuery } from "../../lib/router";
import { path } from "../../lib/url";

type Partition = Schemas["PartitionSummary"];

export function TopicHealth({ topic: { partitions } }: { topic: Topic }) {
  const states = [
    [partitions.offline, "offline", "critical"],
    [partitions.under_min_isr, "below min ISR", "critical"],
    [partitions.under_replicated, "under-replicated", "warning"],
    [partitions.reassigning, "reassigning", "accent"],
  ] as const;
  const worst = states.find(([amount]) => amount > 0);
  return (
    <Badge tone={worst?.[2] ?? "good"} dot>
      {worst ? `${count(worst[0])} ${worst[1]}` : "In sync"}
    </Badge>
  );
}

/** The map of partitions to nodes, which has one column for each node. */
export function Partitions({ topic }: { topic: string }) {
  const unhealthy = useQuery()("unhealthy") === "true";
  const list = useList<Partition>(path`/topics/${topic}/partitions`, { params: { unhealthy } });
  const brokers = useCluster().data?.nodes.filter((node) => node.is_broker) ?? [];
  const hosts = list.data?.items.flatMap((partition) => partition.replicas.map((replica) => replica.node)) ?? [];
  const nodes = [...new Set([...brokers.map((node) => node.id), ...hosts])].sort((a, b) => a - b);
  const nodeColumn = (node: number): Column<Partition> => ({
    title: `Node ${node}`,
    kind: "center",
    cell: (partition) => <Replica partition={partition} node={node} />,
  });
  const leaderBytes = ({ replicas, leader }: Partition) => replicas.find((replica) => replica.node === leader)?.bytes;
  const secondary = { kind: "number", isSecondary: true } as const;
  return (
    <ListTable
      list={list}
      title="Partitions"
      noun="partitions"
      isCompact
      actions={
        <Checkbox label="Only unhealthy" checked={unhealthy} onChange={(unhealthy) => list.update({ unhealthy })} />
      }
      empty={<Empty icon="check" title="Every partition has a leader, and every replica is in sync" />}
      rowKey={(row) => row.partition}
      columns={[
        {
          title: "Partition",
          cell: (row) => (
            <span class="row">
              <b>{row.partition}</b>
              {row.leader == null && <Badge tone="critical">No leader</Badge>}
            </span>
          ),
        },
        ...nodes.map(nodeColumn),
        { ...secondary, title: "Leader epoch", cell: (row) => row.leader_epoch },
        { ...secondary, title: "Start offset", cell: (row) => <Offset value={row.start_offset} /> },
        { ...secondary, title: "End offset", cell: (row) => <Offset value={row.end_offset} /> },
        { ...secondary, title: "Size", cell: (row) => <Figure value={leaderBytes(row)} as={bytes} /> },
      ]}
    />
  );
}

function Replica({ partition, node }: { partition: Partition; node: number }) {
  const replica = partition.replicas.find((replica) => replica.node === node);
  if (!replica) return <span class="replica absent" role="img" aria-label="No replica" />;
  const behind = replica.lag ? `${count(replica.lag)} behind` : "";
  const [label, style] = ((): [string, string] => {
    if (replica.is_offline) return ["Offline", "tone-critical"];
    if (partition.leader === node) return ["Leader", "leader"];
    if (replica.is_in_sync) return ["In sync", "tone-accent"];
    return replica.is_adding
      ? [`Adding${behind && `, ${behind}`}`, "tone-neutral"]
      : [behind || "Out of sync", "tone-warning"];
  })();
  const details = [
    partition.replicas[0] === replica && "Preferred leader",
    replica.bytes != null && bytes(replica.bytes),
    behind,
  ];
  return (
    <span class={`replica ${style}`} title={details.filter(Boolean).join(" · ")}>
      {label}
      {replica.is_removing && ", leaving"}
    </span>
  );
}
