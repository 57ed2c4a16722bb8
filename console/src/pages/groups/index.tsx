// Groups: `#/groups`, and `#/groups/NAME[/members|tasks|topology|diagnosis]`.
import "./groups.css";
import type { VNode } from "preact";
import { GroupPage } from "./group";
import { GroupsPage } from "./list";

/** `segments` are those of the URL behind the section's name. */
export function Groups({ segments: [name, tab = ""] }: { segments: string[] }): VNode {
  return name === undefined ? <GroupsPage /> : <GroupPage key={name} name={name} tab={tab} />;
}
