// Types and calls of the registry's API, whose routes are Confluent's.
import { call, get, path } from "../../core/api";
import { indented, parseInteger } from "../../core/json";

export const SCHEMA_TYPES = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };
export type SchemaType = keyof typeof SCHEMA_TYPES;

export interface Reference {
  name: string;
  subject: string;
  version: number;
}

export interface Version {
  subject: string;
  version: number;
  id: number;
  schemaType: SchemaType;
  schema: string;
  references?: Reference[];
  metadata?: unknown;
  ruleSet?: unknown;
  /** When it was registered. */
  ts: number;
  deleted: boolean;
}

/** A version in a subject's list. */
export interface Listed {
  version: number;
  deleted: boolean;
}

/** A schema as the user edits it. */
export interface Draft {
  schemaType: SchemaType;
  schema: string;
  references: Record<keyof Reference, string>[];
}

export interface Verdict {
  is_compatible: boolean;
  messages: string[];
}

/** The oldest first, also the soft-deleted ones. */
export async function listVersions(subject: string, signal: AbortSignal): Promise<Listed[]> {
  const numbers = await get<number[]>(path`subjects/${subject}/versions`, { deletedAsNegative: true }, signal);
  return numbers.map((number) => ({ version: Math.abs(number), deleted: number < 0 }));
}

export async function getVersion(subject: string, version: string | number, signal: AbortSignal): Promise<Version> {
  return await get<Version>(path`subjects/${subject}/versions/${version}`, { deleted: true }, signal);
}

export function versionOptions(versions: Listed[]): [string, string][] {
  return versions.toReversed().map(({ version, deleted }) => [String(version), `Version ${version}${deleted ? " (deleted)" : ""}`]);
}

/** The full name of the subject that a reference means. One without a context is in that of its referrer. */
export function referredSubject(referrer: string, { subject }: Reference): string {
  return subject.startsWith(":.") ? subject : (/^:\.[^:]*:/.exec(referrer)?.[0] ?? "") + subject;
}

export function draftOf({ schemaType, schema, references = [] }: Version): Draft {
  return { schemaType, schema: indented(schema), references: references.map((each) => ({ ...each, version: String(each.version) })) };
}

function bodyOf(draft: Draft): unknown {
  return { ...draft, references: draft.references.map((each) => ({ ...each, version: parseInteger(each.version, "A reference's version") })) };
}

/** Compares with the versions that a registration would be compared with. */
export function checkCompatibility(subject: string, draft: Draft): Promise<Verdict> {
  return call<Verdict>("POST", path`compatibility/subjects/${subject}/versions`, { query: { verbose: true }, body: bodyOf(draft) });
}

/** If the subject has the schema already, the result is that version. */
export function register(subject: string, draft: Draft): Promise<{ id: number; version: number }> {
  return call("POST", path`subjects/${subject}/versions`, { body: bodyOf(draft) });
}
