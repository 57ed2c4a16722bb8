// STUB
import type { VNode } from "preact";
import { Page } from "../../ui/layout";

/** `segments` are those of the URL behind the section's name. */
export function Groups({ segments }: { segments: string[] }): VNode {
  return <Page title="Groups">{segments.join("/")}</Page>;
}
