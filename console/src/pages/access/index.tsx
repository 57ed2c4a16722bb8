// STUB
import type { VNode } from "preact";
import { Page } from "../../ui/layout";

/** `segments` are those of the URL behind the section's name. */
export function Access({ segments }: { segments: string[] }): VNode {
  return <Page title="Access">{segments.join("/")}</Page>;
}
