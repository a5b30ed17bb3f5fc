import { Card, PageHeader } from "../components/Layout";
import { Empty } from "../components/States";
import { useSegments } from "../lib/router";
import { AccessPage } from "../pages/access/AccessPage";
import { GroupPage } from "../pages/groups/GroupPage";
import { GroupsPage } from "../pages/groups/GroupsPage";
import { MetadataPage } from "../pages/Metadata";
import { NodePage } from "../pages/nodes/NodePage";
import { NodesPage } from "../pages/nodes/NodesPage";
import { OverviewPage } from "../pages/overview/OverviewPage";
import { TopicPage } from "../pages/topics/TopicPage";
import { TopicsPage } from "../pages/topics/TopicsPage";
import { TransactionsPage } from "../pages/Transactions";

/** Shows the page for the current URL. */
export function Routes() {
  const segments = useSegments();
  if (!segments) return <NotFound />;
  const [section, name, ...rest] = segments;
  switch (section) {
    case undefined:
      return <OverviewPage />;
    case "topics":
      return name ? <TopicPage key={name} name={name} rest={rest} /> : <TopicsPage />;
    case "groups":
      return name ? <GroupPage key={name} id={name} tab={rest[0]} /> : <GroupsPage />;
    case "nodes":
      return name ? <NodePage key={name} id={name} /> : <NodesPage />;
    case "transactions":
      return <TransactionsPage />;
    case "metadata":
      return <MetadataPage />;
    case "access":
      return <AccessPage tab={name} />;
    default:
      return <NotFound />;
  }
}

function NotFound() {
  return (
    <>
      <PageHeader title="Page not found" />
      <Card>
        <Empty icon="search" title="The console has no page at this address">
          <a href="/">Go to the overview</a>
        </Empty>
      </Card>
    </>
  );
}
