// The user's name in the sidebar. It opens a dialog with the user's groups and roles.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { useSession } from "../core/session";
import { Dialog } from "../ui/dialog";
import { Table } from "../ui/table";
import { Text } from "../ui/text";

function Names({ title, names }: { title: string; names: string[] }): VNode {
  const cell = (name: string): VNode => <Text value={name} />;
  const empty = <p class="muted">No {title.toLowerCase()}.</p>;
  return <Table label={`Your ${title.toLowerCase()}`} columns={[{ title, kind: "wide", cell }]} rows={names} rowKey={(name) => name} empty={empty} />;
}

export function Account({ user }: { user: string }): VNode {
  const { groups, roles } = useSession();
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <button class="user" type="button" title="Show your groups and roles" onClick={() => setOpen(true)}><Text value={user} /></button>
      {isOpen && (
        <Dialog title={user} onClose={() => setOpen(false)}>
          <div class="stack"><Names title="Groups" names={groups} /><Names title="Roles" names={roles} /></div>
        </Dialog>
      )}
    </>
  );
}
