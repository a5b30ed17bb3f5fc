import { useCluster } from "../api/live";
import { useUser } from "../api/session";
import type { ClusterNode } from "../api/types";
import { Badge } from "../components/Badge";
import { Choices } from "../components/Fields";
import { Offset, Unknown } from "../components/Figure";
import { Card, PageHeader } from "../components/Layout";
import { useList } from "../components/List";
import { Loaded, NotPermitted } from "../components/States";
import { Table } from "../components/Table";
import { EVENT_KINDS, Timeline, type TimelineEvent } from "../components/Timeline";
import { count } from "../lib/format";
import { useQuery } from "../lib/router";
import { NodeName } from "./nodes/NodeTable";

const KIND_OPTIONS = [
  ["", "All"] as const,
  ...Object.entries(EVENT_KINDS).map(([kind, [label]]) => [kind, label] as const),
];

export function MetadataPage() {
  const kind = useQuery()("kind");
  const list = useList<TimelineEvent>("/timeline", { params: { kind } });
  return (
    <>
      <PageHeader
        title="Metadata"
        description="All cluster state is in one replicated log, which every node applies in the same order."
      />
      <Card title="Applied state" description="Nodes at the same offset must have the same image hash.">
        {useUser().can("DESCRIBE") ? <AppliedState /> : <NotPermitted needs="DESCRIBE on the cluster" />}
      </Card>
      <Timeline
        list={list}
        title="Timeline"
        actions={
          <Choices label="Kind" options={KIND_OPTIONS} value={kind} onChange={(kind) => list.update({ kind })} />
        }
      />
    </>
  );
}

function AppliedState() {
  return (
    <Loaded live={useCluster()}>
      {(cluster) => (
        <Table
          label="Applied state"
          rows={cluster.nodes}
          rowKey={(node) => node.id}
          columns={[
            { title: "Node", kind: "name", cell: (node) => <NodeName node={node} cluster={cluster} /> },
            { title: "Agreement", cell: (node) => <Agreement node={node} nodes={cluster.nodes} /> },
            {
              title: "Applied offset",
              kind: "number",
              cell: ({ status }) => <Offset value={status?.applied_offset} />,
            },
            {
              title: "Image hash",
              kind: "number",
              isSecondary: true,
              cell: ({ status }) => (status ? <span class="mono">{status.image_hash}</span> : <Unknown />),
            },
          ]}
        />
      )}
    </Loaded>
  );
}

function Agreement({ node: { status }, nodes }: { node: ClusterNode; nodes: ClusterNode[] }) {
  if (!status)
    return (
      <Badge tone="critical" dot>
        Unreachable
      </Badge>
    );
  const all = nodes.flatMap((node) => node.status ?? []);
  if (all.some((other) => other.applied_offset === status.applied_offset && other.image_hash !== status.image_hash)) {
    return (
      <Badge tone="critical" dot>
        Diverged
      </Badge>
    );
  }
  const distances = all.map((other) => Number(BigInt(other.applied_offset) - BigInt(status.applied_offset)));
  const behind = Math.max(...distances);
  return behind > 0 ? (
    <Badge dot>{count(behind)} behind</Badge>
  ) : (
    <Badge tone="good" dot>
      Up to date
    </Badge>
  );
}
