import { useCluster } from "../../api/live";
import { useUser } from "../../api/session";
import type { ClusterNode } from "../../api/types";
import { Badge } from "../../components/Badge";
import { Figure } from "../../components/Figure";
import { PageHeader, Stats } from "../../components/Layout";
import { Settings } from "../../components/Settings";
import { Empty, Loaded, Notice } from "../../components/States";
import { byteRate, bytes, capitalize, count, dateTimeSeconds, plural } from "../../lib/format";
import { NodeState, roles } from "./NodeTable";

export function NodePage({ id }: { id: string }) {
  const live = useCluster();
  const cluster = live.data;
  const node = cluster?.nodes.find((node) => String(node.id) === id);
  const badges = cluster && node && (
    <>
      <NodeState node={node} cluster={cluster} />
      {cluster.controller?.node_id === node.id && <Badge tone="accent">Controller</Badge>}
    </>
  );
  return (
    <>
      <PageHeader
        title={`Node ${id}`}
        parent={["Nodes", "/nodes"]}
        badges={badges}
        description={node && describe(node)}
      />
      <Loaded live={live}>
        {() => (node ? <Details node={node} /> : <Empty icon="warning" title="The cluster has no such node" />)}
      </Loaded>
    </>
  );
}

function describe(node: ClusterNode): string {
  const expiryMs = node.status?.certificate_expiry_ms;
  const parts = [
    node.address,
    roles(node),
    node.rack && `Rack ${node.rack}`,
    node.status && `Version ${node.status.version}`,
    expiryMs && `Certificate expires ${dateTimeSeconds(expiryMs)}`,
  ];
  return parts.filter(Boolean).join(" · ");
}

function Details({ node }: { node: ClusterNode }) {
  const { cluster_operations } = useUser();
  const { status, unreachable_reason } = node;
  const problem = unreachable_reason ?? status?.unready_reason;
  return (
    <>
      {problem && (
        <Notice tone="critical" title={`This node is ${unreachable_reason ? "unreachable" : "not ready"}`}>
          {capitalize(problem)}
        </Notice>
      )}
      <Stats
        items={[
          ["Leaders", count(node.leaders), `of ${plural(node.replicas, "replica")}`],
          ["Produced", <Figure value={status?.rates?.bytes_in} as={byteRate} />],
          ["Consumed", <Figure value={status?.rates?.bytes_out} as={byteRate} />],
          ["Connections", <Figure value={status?.connections} />],
          ["Memory", <Figure value={status?.memory_bytes} as={bytes} />],
          [
            "Free disk",
            <Figure value={status?.disk_free_bytes} as={bytes} />,
            status?.disk_total_bytes != null && `of ${bytes(status.disk_total_bytes)}`,
          ],
        ]}
      />
      {node.is_broker && !unreachable_reason && (
        <Settings kind="node" name={String(node.id)} operations={cluster_operations} />
      )}
    </>
  );
}
