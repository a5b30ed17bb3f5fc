import { useUser } from "../../api/session";
import type { Schemas } from "../../api/types";
import { Badge } from "../../components/Badge";
import { Button } from "../../components/Button";
import { fieldsOf, Input } from "../../components/Fields";
import { ListTable, useList } from "../../components/List";
import { Empty, Notice } from "../../components/States";
import { words } from "../../lib/format";
import { useQuery } from "../../lib/router";

/** Answers "what may this user do?". A user without DESCRIBE on the cluster can only ask about itself. */
export function Permissions() {
  const [user, query] = [useUser(), useQuery()];
  const canChoose = user.can("DESCRIBE");
  const principal = (canChoose && query("principal")) || user.principal;
  const host = canChoose ? query("host") : "";
  const list = useList<Schemas["Permission"]>("/permissions", { params: { principal, host } });
  const check = (field: (name: string) => string) =>
    list.update({ principal: field("principal"), host: field("host") });
  return (
    <>
      {!user.has_authorizer && (
        <Notice tone="accent" title="This cluster does not enforce ACLs, so every user may do everything" />
      )}
      {canChoose && (
        <form
          key={`${principal} ${host}`}
          class="card filters"
          onSubmit={(event) => (event.preventDefault(), check(fieldsOf(event.currentTarget)))}
        >
          <div class="fields">
            <Input label="User or principal" name="principal" defaultValue={principal} required />
            <Input label="Client IP address" name="host" defaultValue={host} placeholder="Only ACLs for all hosts" />
            <Button type="submit" kind="primary">
              Check
            </Button>
          </div>
        </form>
      )}
      <ListTable
        list={list}
        title={`What may ${principal} do?`}
        description="The result of all ACLs for each existing resource, including implied operations."
        noun="resources"
        empty={
          <Empty icon="lock" title="Nothing">
            No ACL allows this user an operation on an existing resource.
          </Empty>
        }
        rowKey={(row) => `${row.resource_type} ${row.resource_name}`}
        columns={[
          { title: "Type", cell: (row) => <span class="muted">{words(row.resource_type)}</span> },
          { title: "Resource", kind: "name", cell: (row) => row.resource_name },
          {
            title: "Allowed operations",
            cell: (row) => (
              <span class="row tight">
                {row.operations.map((name) => (
                  <Badge key={name}>{words(name)}</Badge>
                ))}
              </span>
            ),
          },
        ]}
      />
    </>
  );
}
