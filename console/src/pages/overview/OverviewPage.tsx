import { useCluster, useLive } from "../../api/live";
import { useUser } from "../../api/session";
import type { Cluster, Group, Page } from "../../api/types";
import { CopyButton } from "../../components/Button";
import { Age } from "../../components/Figure";
import { Card, PageHeader } from "../../components/Layout";
import { Loaded } from "../../components/States";
import { Table } from "../../components/Table";
import { groupColumns, NoGroups } from "../groups/GroupList";
import { Moves } from "../nodes/Moves";
import { NodeTable } from "../nodes/NodeTable";
import { Health } from "./Health";
import { Traffic } from "./Traffic";

export function OverviewPage() {
  const user = useUser();
  const servers = user.bootstrap_servers.slice(0, 3).join(",");
  const live = useCluster();
  return (
    <>
      <PageHeader title="Overview">
        <span class="copyable">
          <span class="muted">bootstrap.servers</span>
          <code>{servers}</code>
          <CopyButton text={servers} what="bootstrap servers" />
        </span>
      </PageHeader>
      <Loaded live={live}>
        {(cluster) => (
          <>
            <Health cluster={cluster} />
            <Moves cluster={cluster} />
            {user.can("DESCRIBE") && <Traffic />}
            <div class="columns">
              <LaggingGroups />
              <Card title="Nodes" actions={<a href="/nodes">All details</a>}>
                <NodeTable cluster={cluster} />
                <Controller controller={cluster.controller} />
              </Card>
            </div>
          </>
        )}
      </Loaded>
    </>
  );
}

function LaggingGroups() {
  const live = useLive<Page<Group>>("/groups?sort=lag&order=desc&limit=5");
  return (
    <Card title="Groups with the most lag" actions={<a href="/groups">All groups</a>}>
      <Loaded live={live}>
        {({ items }) =>
          items.length === 0 ? (
            <NoGroups />
          ) : (
            <Table
              label="Groups with the most lag"
              rows={items}
              rowKey={(group) => group.id}
              columns={groupColumns(items, false)}
            />
          )
        }
      </Loaded>
    </Card>
  );
}

function Controller({ controller }: Pick<Cluster, "controller">) {
  if (!controller) return null;
  return (
    <div class="card-footer">
      <p>
        <b>Node {controller.node_id}</b> is the active controller in epoch {controller.epoch}
        {controller.elected_ms != null && (
          <>
            , elected <Age sinceMs={controller.elected_ms} suffix=" ago" />
          </>
        )}
        . {controller.reason}
      </p>
    </div>
  );
}
