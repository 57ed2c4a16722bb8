// A group's state as a badge.
import type { VNode } from "preact";
import { Badge } from "../../ui/layout";

export function State({ state }: { state: string }): VNode {
  return <Badge tone={state === "Stable" ? "good" : state === "Empty" || state === "Dead" ? "neutral" : "warning"}>{state}</Badge>;
}
