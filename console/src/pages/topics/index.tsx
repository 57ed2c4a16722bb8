// Topics: `#/topics` and `#/topics/NAME[/records|partitions|groups|iceberg|configuration]`.
import type { VNode } from "preact";
import { TopicList } from "./list";
import { TopicPage } from "./topic";
import "./topics.css";

/** `segments` are those of the URL behind the section's name. */
export function Topics({ segments: [name, tab = "records"] }: { segments: string[] }): VNode {
  return name === undefined ? <TopicList /> : <TopicPage name={name} tab={tab} />;
}
