// The users who log in with a password.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { call, path } from "../../core/api";
import { href, useParameter } from "../../core/router";
import { useSession } from "../../core/session";
import { ChangeButton } from "../../ui/button";
import { FormDialog } from "../../ui/dialog";
import { Input, Search } from "../../ui/fields";
import { Badge, Card, Notice } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { type Column, Pager, Table } from "../../ui/table";
import { Text, visible } from "../../ui/text";
import { toast } from "../../ui/toast";
import { type User, exists, useList } from "./lists";

interface Props {
  onDone: () => void;
  onClose: () => void;
}

/** Without `user`, it creates one. */
function SetPassword({ user, onDone, onClose }: Props & { user?: string }): VNode {
  const [typedName, setName] = useState("");
  const [password, setPassword] = useState("");
  const [repeated, setRepeated] = useState("");
  const isOwn = useSession().user === user;
  const isNew = user === undefined;
  const submit = async (): Promise<void> => {
    const name = user ?? typedName.trim();
    if (password !== repeated) throw new Error("The two passwords differ.");
    if (isNew && (await exists("users", name, (each) => each.name === name))) throw new Error(`The user ${name} exists already.`);
    await call("PUT", path`api/v1/users/${name}`, { body: { password } });
    toast(isNew ? `Created the user ${visible(name)}.` : `Changed the password of ${visible(name)}.`);
    onDone();
  };
  return (
    <FormDialog title={isNew ? "Create a user" : `Change the password of ${user}`} action={isNew ? "Create" : "Change"} onSubmit={submit} onClose={onClose}>
      {isNew && <Input label="Name" required value={typedName} onChange={setName} hint="Where ACLs are in force, a new user needs rules to do anything." />}
      <Input label="Password" type="password" autocomplete="new-password" required value={password} onChange={setPassword} />
      <Input label="Repeat the password" type="password" autocomplete="new-password" required value={repeated} onChange={setRepeated} />
      {isOwn && <Notice tone="warning">This is your own password. You may have to log in again.</Notice>}
    </FormDialog>
  );
}

function DeleteUser({ user, onDone, onClose }: Props & { user: string }): VNode {
  const isOwn = useSession().user === user;
  const submit = async (): Promise<void> => {
    await call("DELETE", path`api/v1/users/${user}`);
    toast(`Deleted the user ${visible(user)}.`);
    onDone();
  };
  return (
    <FormDialog title={`Delete the user ${user}`} action="Delete" confirm={user} onSubmit={submit} onClose={onClose}>
      <p>Its connections, logins, delegation tokens, memberships and background work end. Its ACLs and quotas stay, and apply to a new user of the same name.</p>
      {isOwn && <Notice tone="warning">This is your own user. You will not be able to log in again.</Notice>}
    </FormDialog>
  );
}

export function Users(): VNode {
  const query = useList("users");
  const search = useParameter("search");
  const session = useSession();
  const [editing, setEditing] = useState<{ user?: string }>();
  const [deleting, setDeleting] = useState<string>();
  const actions = ({ name }: User): VNode => (
    <div class="access-actions">
      <a href={href(["access", "acls"], { principal: `User:${name}` })}>ACLs</a>
      <a href={href(["access", "quotas"], { search: name })}>Quotas</a>
      <a href={href(["access", "check"], { principal: `User:${name}` })}>Check</a>
      <ChangeButton kind="quiet" icon="edit" label={`Change the password of ${visible(name)}`} onClick={() => setEditing({ user: name })} />
      <ChangeButton kind="quiet" icon="delete" label={`Delete ${visible(name)}`} onClick={() => setDeleting(name)} />
    </div>
  );
  const columns: Column<User>[] = [
    { title: "Name", kind: "wide", cell: ({ name }) => <><strong><Text value={name} /></strong> {name === session.user && <Badge tone="info">You</Badge>}</> },
    { title: "Mechanisms", cell: ({ mechanisms }) => <span class="muted">{mechanisms.join(", ")}</span> },
    { title: "Actions", kind: "actions", cell: actions },
  ];
  const empty = search
    ? <Empty title="No user matches." />
    : <Empty icon="access" title="No users yet.">Users log in with a password on SASL listeners. Those with a certificate or a token are not listed here.</Empty>;
  const create = <ChangeButton kind="primary" icon="plus" onClick={() => setEditing({})}>Create user</ChangeButton>;
  return (
    <Card flush actions={<><Search label="Search users" /><span class="grow" />{create}</>}>
      <Loaded query={query}>
        {({ users, next }) => (
          <>
            <Table label="Users" columns={columns} rows={users} rowKey={({ name }) => name} empty={empty} />
            <Pager next={next} shown={users.length} />
          </>
        )}
      </Loaded>
      {editing && <SetPassword user={editing.user} onDone={query.reload} onClose={() => setEditing(undefined)} />}
      {deleting !== undefined && <DeleteUser user={deleting} onDone={query.reload} onClose={() => setDeleting(undefined)} />}
    </Card>
  );
}
