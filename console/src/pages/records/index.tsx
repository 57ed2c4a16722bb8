// STUB
import type { VNode } from "preact";

/** The tab of a topic's page at `#/topics/NAME/records`. Its state is in the URL's parameters. */
export function Records({ topic, partitions }: { topic: string; partitions: number }): VNode {
  return <p>{topic} {partitions}</p>;
}
