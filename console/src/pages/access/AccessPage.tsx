import { useLayoutEffect } from "preact/hooks";
import { useUser } from "../../api/session";
import { Card, PageHeader, Tabs } from "../../components/Layout";
import { Empty, NotPermitted } from "../../components/States";
import { navigate } from "../../lib/router";
import { Acls } from "./Acls";
import { Permissions } from "./Permissions";
import { Users } from "./Users";

export function AccessPage({ tab }: { tab?: string }) {
  const canList = useUser().can("DESCRIBE");
  useLayoutEffect(() => {
    if (!tab) navigate(canList ? "/access/users" : "/access/permissions", { replace: true });
  }, [tab]);
  return (
    <>
      <PageHeader
        title="Users and ACLs"
        description="The same users and ACLs apply to Kafka clients, the HTTP API and this console."
      />
      <Tabs
        tabs={[
          canList && ["Users", "/access/users"],
          canList && ["ACLs", "/access/acls"],
          ["Permissions", "/access/permissions"],
        ]}
      />
      {tab && <Tab tab={tab} />}
    </>
  );
}

function Tab({ tab }: { tab: string }) {
  const { can, has_authorizer } = useUser();
  if (tab === "permissions") return <Permissions />;
  if (!can("DESCRIBE"))
    return (
      <Card>
        <NotPermitted needs="DESCRIBE on the cluster" />
      </Card>
    );
  if (tab !== "acls") return <Users />;
  if (has_authorizer) return <Acls />;
  return (
    <Card>
      <Empty icon="access" title="This cluster does not enforce ACLs">
        Every client may do everything. Set <code>authorizer.class.name</code> to enable ACLs, or try them with{" "}
        <code>chronik up --secure</code>.
      </Empty>
    </Card>
  );
}
