// Templates that the broker makes from a topic's schemas.
import { get, path } from "../../core/api";
import { indented, parseInteger } from "../../core/json";
import type { Sent } from "../../core/schema";
import { type Draft, blank } from "./draft";
import type { Side } from "./types";

type Template = Sent<"RecordTemplate">;

/** A draft with a template of the schema that `choice` selects. Null if it selects the default subject, and the topic has none. */
export async function templateDraft(topic: string, side: Side, choice: Partial<Draft> = {}): Promise<Draft | null> {
  const { subject, version, message } = choice;
  const query = { side, subject: subject || null, version: version ? parseInteger(version, "The version") : null, message: message || null };
  const { json, warning } = await get<Template>(path`api/v1/topics/${topic}/template`, query);
  if (json === null) return null;
  return { ...blank("schema"), text: side === "key" ? json : indented(json), subject, version, message, warning: warning ?? undefined };
}
