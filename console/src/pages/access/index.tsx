// Users and roles, their rights and their quotas.
import type { VNode } from "preact";
import { href } from "../../core/router";
import { Card, Page, Tabs } from "../../ui/layout";
import { Empty } from "../../ui/states";
import { Acls } from "./acls";
import { Check } from "./check";
import { Quotas } from "./quotas";
import { Roles } from "./roles";
import { Teams } from "./teams";
import { Users } from "./users";
import "./access.css";

const TABS: { name: string; title: string; View: (props: { segments: string[] }) => VNode }[] = [
  { name: "users", title: "Users", View: Users },
  { name: "roles", title: "Roles", View: Roles },
  { name: "teams", title: "Teams", View: Teams },
  { name: "acls", title: "ACLs", View: Acls },
  { name: "quotas", title: "Quotas", View: Quotas },
  { name: "check", title: "Check", View: Check },
];

/** `segments` are those of the URL behind the section's name. */
export function Access({ segments: [current = "users", ...segments] }: { segments: string[] }): VNode {
  const tab = TABS.find(({ name }) => name === current);
  return (
    <Page title="Access">
      <Tabs label="Access" tabs={TABS.map(({ name, title }) => [title, href(["access", name]), name === current])} />
      {tab ? <tab.View segments={segments} /> : <Card><Empty title="The console has no such page." /></Card>}
    </Page>
  );
}
