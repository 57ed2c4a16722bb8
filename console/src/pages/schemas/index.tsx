// The schema registry: its subjects, and one of them.
import "./schemas.css";
import type { VNode } from "preact";
import { SubjectList } from "./list";
import { Subject } from "./subject";

/** `segments` are those of the URL behind the section's name. */
export function Schemas({ segments: [subject, tab = ""] }: { segments: string[] }): VNode {
  return subject === undefined ? <SubjectList /> : <Subject subject={subject} tab={tab} />;
}
