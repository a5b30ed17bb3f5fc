import { useUser } from "../../api/session";
import type { Cluster, Schemas } from "../../api/types";
import { Meter, PartitionName, Unknown } from "../../components/Figure";
import { ListTable, useList } from "../../components/List";
import { Empty, Notice } from "../../components/States";
import { bytes, plural } from "../../lib/format";
import { isDraining } from "./NodeTable";

type Move = Schemas["PartitionMove"];

/** Shows the drains and reassignments in progress, if there are any. */
export function Moves({ cluster }: { cluster: Cluster }) {
  const canList = useUser().can("DESCRIBE");
  const drained = cluster.nodes.filter((node) => node.is_drained && node.replicas > 0);
  return (
    <>
      {drained.map((node) => {
        const isMoving = isDraining(node, cluster);
        return (
          <Notice key={node.id} tone="accent" title={`Node ${node.id} is ${isMoving ? "being drained" : "drained"}`}>
            It still has {plural(node.replicas, "replica")}, and leads {plural(node.leaders, "partition")}.
            {!isMoving && (
              <>
                {" "}
                No reassignment is in progress. A node keeps its replicas if no other node can host them, or if it was
                drained with <code>--keep-replicas</code>.
              </>
            )}
          </Notice>
        );
      })}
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
        { title: "Partition", kind: "name", cell: (move) => <PartitionName {...move} /> },
        { title: "From nodes", isSecondary: true, cell: (move) => without(move.replicas, move.adding) },
        { title: "To nodes", cell: (move) => without(move.replicas, move.removing) },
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
