import { useUser } from "../../api/session";
import type { Cluster, Schemas } from "../../api/types";
import { Meter, TopicLink, Unknown } from "../../components/Figure";
import { ListTable, useList } from "../../components/List";
import { Empty, Notice } from "../../components/States";
import { bytes, plural } from "../../lib/format";

type Move = Schemas["PartitionMove"];

/** Shows the drains and reassignments in progress, if there are any. */
export function Moves({ cluster }: { cluster: Cluster }) {
  const canList = useUser().can("DESCRIBE");
  const draining = cluster.nodes.filter((node) => node.is_drained && node.replicas > 0);
  return (
    <>
      {draining.map(({ id, replicas, leaders }) => (
        <Notice key={id} tone="accent" title={`Node ${id} is being drained`}>
          It still has {plural(replicas, "replica")}, and leads {plural(leaders, "partition")}.
        </Notice>
      ))}
      {canList && cluster.partitions.reassigning > 0 && <Reassignments />}
    </>
  );
}

function Reassignments() {
  const list = useList<Move>("/reassignments", { prefix: "moves_", pageSize: 10 });
  const without = (nodes: number[], left: number[]) => nodes.filter((node) => !left.includes(node)).join(", ");
  return (
    <ListTable
      list={list}
      title="Reassignments"
      noun="reassignments"
      isCompact
      empty={<Empty icon="check" title="All reassignments are complete" />}
      rowKey={(move) => `${move.topic} ${move.partition}`}
      columns={[
        { title: "Topic", kind: "name", cell: (move) => <TopicLink name={move.topic} /> },
        { title: "Partition", kind: "number", cell: (move) => move.partition },
        { title: "From nodes", kind: "number", cell: (move) => without(move.replicas, move.adding) },
        { title: "To nodes", kind: "number", cell: (move) => without(move.replicas, move.removing) },
        { title: "Copied", kind: "number", cell: (move) => <Progress move={move} /> },
      ]}
    />
  );
}

function Progress({ move: { total_bytes: total, remaining_bytes: remaining } }: { move: Move }) {
  if (total == null || remaining == null) return <Unknown />;
  return (
    <span class="metered">
      {bytes(total - remaining)} of {bytes(total)}
      <Meter fraction={total ? 1 - remaining / total : 1} />
    </span>
  );
}
