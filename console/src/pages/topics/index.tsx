// STUB
import type { VNode } from "preact";
import { get, path } from "../../core/api";
import { useQuery } from "../../core/query";
import { Page } from "../../ui/layout";
import { Loaded } from "../../ui/states";
import { Records } from "../records";

/** `segments` are those of the URL behind the section's name. */
export function Topics({ segments: [name = "none"] }: { segments: string[] }): VNode {
  const topic = useQuery((signal) => get<{ partitions: unknown[] }>(path`api/v1/topics/${name}`, {}, signal), [name]);
  return <Page title={name}><Loaded query={topic}>{({ partitions }) => <Records topic={name} partitions={partitions.length} />}</Loaded></Page>;
}
