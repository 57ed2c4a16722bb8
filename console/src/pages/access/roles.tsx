// The list of roles. A role gives its members the rules that name the principal `Role:NAME`.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { count } from "../../core/format";
import { href, navigate, useParameter } from "../../core/router";
import { ChangeButton } from "../../ui/button";
import { Search } from "../../ui/fields";
import { Card } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { type Column, Pager, Table } from "../../ui/table";
import { Text } from "../../ui/text";
import { NoAuthorizer, hasNoAuthorizer } from "./acls";
import { type ListedRole, useList } from "./lists";
import { AddMembers, RolePage } from "./role";

/** The list names this many members of each role, and counts the others. */
const NAMED_MEMBERS_MAX = 5;

function Members({ members }: { members: string[] }): VNode {
  if (members.length === 0) return <span class="absent">none</span>;
  const others = members.length - NAMED_MEMBERS_MAX;
  return (
    <>
      {members.slice(0, NAMED_MEMBERS_MAX).map((member, index) => <>{index > 0 && ", "}<Text value={member} /></>)}
      {others > 0 && <span class="muted"> and {count(others)} more</span>}
    </>
  );
}

const COLUMNS: Column<ListedRole>[] = [
  { title: "Name", cell: ({ name }) => <a class="access-name" href={href(["access", "roles", name])}><Text value={name} /></a> },
  { title: "Members", kind: "wide", cell: ({ members }) => <Members members={members} /> },
  { title: "Rules", kind: "number", cell: ({ acl_count }) => count(acl_count) },
];

function RoleList(): VNode {
  const query = useList("roles");
  const search = useParameter("search");
  const [isCreating, setCreating] = useState(false);
  if (hasNoAuthorizer(query.error)) return <NoAuthorizer />;
  const empty = search
    ? <Empty title="No role matches." />
    : <Empty icon="access" title="No roles yet.">A role gives its rules to its members: users, and groups from your identity provider.</Empty>;
  const create = <ChangeButton kind="primary" icon="plus" onClick={() => setCreating(true)}>Create role</ChangeButton>;
  return (
    <Card flush actions={<><Search label="Search roles" /><span class="grow" />{create}</>}>
      <Loaded query={query}>
        {({ roles, next }) => (
          <>
            <Table label="Roles" columns={COLUMNS} rows={roles} rowKey={({ name }) => name} empty={empty} />
            <Pager next={next} shown={roles.length} />
          </>
        )}
      </Loaded>
      {isCreating && <AddMembers onDone={(name) => navigate(href(["access", "roles", name]))} onClose={() => setCreating(false)} />}
    </Card>
  );
}

/** `segments` are those of the URL behind the tab's name. */
export function Roles({ segments: [name] }: { segments: string[] }): VNode {
  return name === undefined ? <RoleList /> : <RolePage key={name} name={name} />;
}
