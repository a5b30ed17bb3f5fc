import type { Cluster, ClusterNode } from "../../api/types";
import { Badge, type Tone } from "../../components/Badge";
import { Figure, Meter, NodeLink, Unknown } from "../../components/Figure";
import { Table } from "../../components/Table";
import { byteRate, bytes } from "../../lib/format";

/** The broker reports a problem when less than 10% of a disk is free. */
const FULL_DISK_FRACTION = 0.9;

export function NodeTable({ cluster, isDetailed = false }: { cluster: Cluster; isDetailed?: boolean }) {
  const figure = (title: string, value: (node: ClusterNode) => number | null | undefined, as?: (n: number) => string) =>
    ({
      title,
      kind: "number",
      isSecondary: true,
      cell: (node: ClusterNode) => <Figure value={value(node)} as={as} />,
    }) as const;
  return (
    <Table
      label="Nodes"
      rows={cluster.nodes}
      rowKey={(node) => node.id}
      columns={[
        {
          title: "Node",
          kind: "name",
          cell: (node) => <NodeName node={node} cluster={cluster} hasAddress={isDetailed} />,
        },
        { title: "State", cell: (node) => <NodeState node={node} cluster={cluster} /> },
        figure("Leaders", (node) => node.leaders),
        isDetailed && figure("Replicas", (node) => node.replicas),
        isDetailed && figure("Bytes in", (node) => node.status?.rates?.bytes_in, byteRate),
        isDetailed && figure("Bytes out", (node) => node.status?.rates?.bytes_out, byteRate),
        isDetailed && figure("Memory", (node) => node.status?.memory_bytes, bytes),
        isDetailed && figure("Free disk", (node) => node.status?.disk_free_bytes, bytes),
        { title: "Disk used", kind: "number", cell: (node) => <Disk node={node} /> },
      ]}
    />
  );
}

export function NodeName({ node, cluster, hasAddress }: { node: ClusterNode; cluster: Cluster; hasAddress?: boolean }) {
  return (
    <>
      <span class="row node-name">
        <NodeLink id={node.id} />
        {cluster.controller?.node_id === node.id && <Badge tone="accent">Controller</Badge>}
      </span>
      {hasAddress && (
        <p class="muted small secondary">{[node.address, node.rack, roles(node)].filter(Boolean).join(" · ")}</p>
      )}
    </>
  );
}

export function NodeState({ node, cluster }: { node: ClusterNode; cluster: Cluster }) {
  const [label, tone] = stateOf(node, cluster);
  return (
    <Badge tone={tone} dot title={node.unreachable_reason ?? node.status?.unready_reason ?? undefined}>
      {label}
    </Badge>
  );
}

export const roles = (node: ClusterNode) =>
  (node.is_broker ? "Broker" : "Controller only") +
  (node.is_voter == null ? "" : node.is_voter ? ", voter" : ", observer");

/** Returns whether replicas may be leaving a node. A drained node keeps the replicas that no other node can host. */
export const isDraining = (node: ClusterNode, cluster: Cluster) =>
  node.is_drained && node.replicas > 0 && cluster.partitions.reassigning > 0;

function stateOf(node: ClusterNode, cluster: Cluster): [string, Tone] {
  const { unreachable_reason, is_fenced, is_drained, status } = node;
  if (unreachable_reason != null) return ["Unreachable", "critical"];
  if (is_fenced) return ["Fenced", "critical"];
  if (status?.unready_reason != null) return ["Not ready", "warning"];
  if (status?.has_slow_disk) return ["Slow disk", "warning"];
  if (is_drained) return [isDraining(node, cluster) ? "Draining" : "Drained", "accent"];
  return status ? ["Ready", "good"] : ["Registered", "neutral"];
}

function Disk({ node: { status } }: { node: ClusterNode }) {
  if (status?.disk_free_bytes == null || !status.disk_total_bytes) return <Unknown />;
  const used = 1 - status.disk_free_bytes / status.disk_total_bytes;
  return (
    <span class="metered" title={`${bytes(status.disk_free_bytes)} of ${bytes(status.disk_total_bytes)} is free`}>
      {Math.round(used * 100)}%
      <Meter fraction={used} tone={used > FULL_DISK_FRACTION ? "critical" : "accent"} />
    </span>
  );
}
