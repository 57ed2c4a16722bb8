// The user's name in the sidebar. It opens a dialog with the user's groups, roles and teams.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { get } from "../core/api";
import { useQuery } from "../core/query";
import type { Sent } from "../core/schema";
import { useSession } from "../core/session";
import { Dialog } from "../ui/dialog";
import { Table } from "../ui/table";
import { Text } from "../ui/text";
import { TEAM_COLUMNS } from "./access/teams";

function Names({ title, names }: { title: string; names: string[] }): VNode {
  const cell = (name: string): VNode => <Text value={name} />;
  const empty = <p class="muted">No {title.toLowerCase()}.</p>;
  return <Table label={`Your ${title.toLowerCase()}`} columns={[{ title, kind: "wide", cell }]} rows={names} rowKey={(name) => name} empty={empty} />;
}

function OwnTeams({ roles }: { roles: string[] }): VNode | null {
  const query = useQuery((signal) => get<Sent<"Teams">>("api/v1/teams", { limit: 1000 }, signal), []);
  const teams = query.data?.teams.filter(({ name }) => roles.includes(name)) ?? [];
  return teams.length === 0 ? null : <Table label="Your teams" columns={TEAM_COLUMNS} rows={teams} rowKey={({ name }) => name} empty={null} />;
}

export function Account({ user }: { user: string }): VNode {
  const { groups, roles } = useSession();
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <button class="user" type="button" title="Show your groups and roles" onClick={() => setOpen(true)}><Text value={user} /></button>
      {isOpen && (
        <Dialog title={user} onClose={() => setOpen(false)}>
          <div class="stack">
            <Names title="Groups" names={groups} /><Names title="Roles" names={roles} />{roles.length > 0 && <OwnTeams roles={roles} />}
          </div>
        </Dialog>
      )}
    </>
  );
}
