// One role: its members and its rules. A role exists only while it has one of the two.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { ApiError, call, get, path } from "../../core/api";
import { plural } from "../../core/format";
import { useQuery } from "../../core/query";
import { href, navigate } from "../../core/router";
import type { Sent } from "../../core/schema";
import { ChangeButton } from "../../ui/button";
import { FormDialog } from "../../ui/dialog";
import { Input } from "../../ui/fields";
import { Card } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { type Column, Table } from "../../ui/table";
import { Text, visible } from "../../ui/text";
import { toast } from "../../ui/toast";
import { RemoveRule, RemoveRuleButton } from "./acls";
import { AddRules } from "./add-rules";
import { REFRESH_MS, type Rule, exists } from "./lists";
import { splitLines, toPrincipal } from "./notation";
import { Rules } from "./rules";

type Role = Sent<"RoleDetails", "literal">;

type Change = { kind: "add members" | "add rules" | "delete" } | { kind: "remove member"; member: string } | { kind: "remove rule"; rule: Rule };

interface Props {
  role: Role;
  onDone: () => void;
  onClose: () => void;
}

const showList = (): void => navigate(href(["access", "roles"]));

/** Without `role`, the dialog asks for the name of a new role. */
export function AddMembers({ role, onDone, onClose }: { role?: string; onDone: (name: string) => void; onClose: () => void }): VNode {
  const [typedName, setName] = useState("");
  const [lines, setLines] = useState("");
  const [name, members, isNew] = [role ?? typedName.trim(), splitLines(lines).map(toPrincipal), role === undefined];
  const submit = async (): Promise<void> => {
    if (isNew && (await exists("roles", name, (each) => each.name === name))) throw new Error(`The role ${name} exists already.`);
    await call("POST", path`api/v1/roles/${name}/members`, { body: members });
    toast(isNew ? `Created the role ${name}.` : `Added ${plural(members.length, "member")}.`);
    onDone(name);
  };
  const title = isNew ? "Create a role" : `Add members to ${role}`;
  return (
    <FormDialog title={title} action={isNew ? "Create" : "Add"} disabled={!name || members.length === 0} onSubmit={submit} onClose={onClose}>
      {isNew && <Input label="Name" value={typedName} onChange={setName} hint="Up to 249 letters, digits, dots, underscores and hyphens." />}
      <Input label="Members" rows={4} placeholder={"alice\nGroup:finance"} value={lines} onChange={setLines} hint="One on each line: a user's name, or Group:NAME." />
    </FormDialog>
  );
}

function RemoveMember({ role, member, onDone, onClose }: Props & { member: string }): VNode {
  const submit = async (): Promise<void> => {
    await call("DELETE", path`api/v1/roles/${role.name}/members`, { body: [member] });
    toast(`Removed ${visible(member)}.`);
    onDone();
  };
  return (
    <FormDialog title={`Remove a member of ${role.name}`} action="Remove" confirm={member} onSubmit={submit} onClose={onClose}>
      <p>The rules of the role no longer apply to <Text value={member} />, whether they allow or deny. That holds for connected clients too.</p>
    </FormDialog>
  );
}

function DeleteRole({ role: { name, members, acls }, onDone, onClose }: Props): VNode {
  const submit = async (): Promise<void> => {
    await call("DELETE", path`api/v1/roles/${name}`);
    toast(`Deleted the role ${visible(name)}.`);
    onDone();
  };
  return (
    <FormDialog title={`Delete the role ${name}`} action="Delete" confirm={name} onSubmit={submit} onClose={onClose}>
      <p>This deletes the role with its {plural(acls.length, "rule")} and its quota, and removes {plural(members.length, "member")} from it.</p>
    </FormDialog>
  );
}

function ChangeDialog({ change, role, onDone, onClose }: Props & { change: Change }): VNode {
  // The role vanishes with its last member or rule.
  const onRemoved = role.members.length + role.acls.length === 1 ? showList : onDone;
  switch (change.kind) {
    case "add members":
      return <AddMembers role={role.name} onDone={onDone} onClose={onClose} />;
    case "add rules":
      return <AddRules principal={`Role:${role.name}`} onDone={onDone} onClose={onClose} />;
    case "remove member":
      return <RemoveMember role={role} member={change.member} onDone={onRemoved} onClose={onClose} />;
    case "remove rule":
      return <RemoveRule rule={change.rule} onDone={onRemoved} onClose={onClose} />;
    case "delete":
      return <DeleteRole role={role} onDone={showList} onClose={onClose} />;
  }
}

export function RolePage({ name }: { name: string }): VNode {
  const query = useQuery((signal) => get<Role>(path`api/v1/roles/${name}`, {}, signal), [name], { everyMs: REFRESH_MS });
  const [change, setChange] = useState<Change>();
  // A role that someone else deleted must not stay on the screen.
  const shown = query.error instanceof ApiError && query.error.status === 404 ? undefined : query.data;
  const removeMember = (member: string): VNode => (
    <ChangeButton kind="quiet" icon="delete" label={`Remove ${visible(member)}`} onClick={() => setChange({ kind: "remove member", member })} />
  );
  const removeRule = (rule: Rule): VNode => <RemoveRuleButton rule={rule} onClick={() => setChange({ kind: "remove rule", rule })} />;
  const columns: Column<string>[] = [
    { title: "Member", kind: "wide", cell: (member) => <Text value={member} /> },
    { title: "Actions", kind: "actions", cell: removeMember },
  ];
  return (
    <Loaded query={{ ...query, data: shown }}>
      {(role) => (
        <>
          <div class="row">
            <h2 class="grow access-role">Role <Text value={name} /></h2>
            <a class="button" href={href(["access", "quotas"], { search: `Role:${name}` })}>Quota</a>
            <ChangeButton kind="danger" icon="delete" onClick={() => setChange({ kind: "delete" })}>Delete role</ChangeButton>
          </div>
          <Card flush title="Members" actions={<ChangeButton icon="plus" onClick={() => setChange({ kind: "add members" })}>Add members</ChangeButton>}>
            <Table label="Members" columns={columns} rows={role.members} rowKey={(member) => member} empty={<Empty icon="groups" title="No members yet." />} />
          </Card>
          <Card flush title="Rules" actions={<ChangeButton icon="plus" onClick={() => setChange({ kind: "add rules" })}>Add rules</ChangeButton>}>
            <Rules label="Rules" rules={role.acls} actions={removeRule} empty={<Empty icon="access" title="No rules yet." />} />
          </Card>
          {change && <ChangeDialog change={change} role={role} onDone={query.reload} onClose={() => setChange(undefined)} />}
        </>
      )}
    </Loaded>
  );
}
