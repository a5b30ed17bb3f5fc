import { useCluster } from "../../api/live";
import { Card, PageHeader } from "../../components/Layout";
import { Loaded } from "../../components/States";
import { Moves } from "./Moves";
import { NodeTable } from "./NodeTable";

export function NodesPage() {
  return (
    <>
      <PageHeader title="Nodes" description="Select a node to see its details and its settings." />
      <Loaded live={useCluster()}>
        {(cluster) => (
          <>
            <Card>
              <NodeTable cluster={cluster} isDetailed />
            </Card>
            <Moves cluster={cluster} />
          </>
        )}
      </Loaded>
    </>
  );
}
