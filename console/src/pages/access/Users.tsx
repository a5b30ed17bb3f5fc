import { request } from "../../api/http";
import { useUser } from "../../api/session";
import type { Page, Schemas } from "../../api/types";
import { Badge } from "../../components/Badge";
import { Button } from "../../components/Button";
import { confirmAction, Dialog, openDialog } from "../../components/Dialog";
import { Input } from "../../components/Fields";
import { ListTable, useList } from "../../components/List";
import { Empty } from "../../components/States";
import { path, withQuery } from "../../lib/url";

type User = Schemas["User"];

export function Users() {
  const canEdit = useUser().can("ALTER");
  const actions = ({ name }: User) => (
    <>
      <a class="button quiet" href={withQuery("/access/permissions", { principal: `User:${name}` })}>
        What may this user do?
      </a>
      {canEdit && (
        <>
          <Button
            kind="quiet"
            label={`Change password of ${name}`}
            onClick={() => openDialog(<PasswordDialog existing={name} />)}
          >
            Change password
          </Button>
          <Button kind="danger" label={`Delete ${name}`} onClick={() => confirmDeletion(name)}>
            Delete
          </Button>
        </>
      )}
    </>
  );
  return (
    <ListTable
      list={useList<User>("/users")}
      noun="users"
      actions={
        canEdit && (
          <Button kind="primary" icon="plus" onClick={() => openDialog(<PasswordDialog />)}>
            Create user
          </Button>
        )
      }
      empty={
        <Empty icon="access" title="No SCRAM users">
          The cluster does not store users who authenticate with a certificate or a token.
        </Empty>
      }
      rowKey={(user) => user.name}
      columns={[
        {
          title: "User",
          kind: "name",
          cell: (user) => (
            <span class="row">
              {user.name}
              {user.is_super_user && <Badge tone="accent">Super user</Badge>}
            </span>
          ),
        },
        {
          title: "Mechanisms",
          isSecondary: true,
          cell: (user) => <span class="muted">{user.mechanisms.join(", ")}</span>,
        },
        { title: "Actions", kind: "actions", cell: actions },
      ]}
    />
  );
}

/** Creates a user, or changes the password of an existing one. */
function PasswordDialog({ existing }: { existing?: string }) {
  const save = async (field: (name: string) => string) => {
    const name = existing ?? field("user");
    if (field("password") !== field("repeated")) throw new Error("The passwords differ.");
    if (!existing) {
      // The same request changes a password, which would lock out a user who already has this name.
      const { items } = await request<Page<User>>("GET", withQuery("/users", { search: name, limit: 1000 }));
      if (items.some((user) => user.name === name)) throw new Error(`The user ${name} already exists.`);
    }
    await request("PUT", path`/users/${name}`, { password: field("password") });
    return existing ? `Changed the password of ${name}.` : `Created the user ${name}.`;
  };
  const action = existing ? "Change password" : "Create user";
  return (
    <Dialog title={action} action={action} onSubmit={save}>
      {existing ? (
        <p>
          The sessions and Kafka connections of <b>{existing}</b> will end.
        </p>
      ) : (
        <Input label="Name" name="user" required />
      )}
      <Input label="New password" name="password" type="password" autocomplete="new-password" required />
      <Input label="Repeat the password" name="repeated" type="password" autocomplete="new-password" required />
    </Dialog>
  );
}

function confirmDeletion(name: string) {
  confirmAction({
    action: "Delete user",
    consequence: (
      <>
        The sessions and Kafka connections of <b>{name}</b> will end. The user’s ACLs remain.
      </>
    ),
    perform: () => request("DELETE", path`/users/${name}`).then(() => `Deleted the user ${name}.`),
  });
}
