import { PageHeader } from "../../components/Layout";
import { GroupList } from "./GroupList";

export function GroupsPage() {
  return (
    <>
      <PageHeader
        title="Consumer groups"
        description="Lag is the number of unread records. Select a group to see why it lags, or to reset its offsets."
      />
      <GroupList />
    </>
  );
}
