// The difference between two versions, line by line. Its time and its size are bounded.
import { diffArrays } from "diff";
import { indented, stringify } from "../../core/json";
import type { Version } from "./registry";

const TIMEOUT_MS = 1000;
/** Unchanged lines that stay beside a change. */
const CONTEXT_LINES = 8;

export interface Line {
  /** `skipped` stands for unchanged lines. */
  kind: "added" | "removed" | "same" | "skipped";
  text: string;
  /** The line's numbers in the two versions. */
  from?: number;
  to?: number;
}

/** All that makes a version differ from another. JSON's white space does not. */
function linesOf({ schemaType, schema, references = [], metadata, ruleSet }: Version): string[] {
  const lines = (text: string): string[] => indented(text).trimEnd().split(/\r?\n/);
  return [
    ...lines(schema),
    `// type: ${schemaType}`,
    ...references.map(({ name, subject, version }) => `// reference ${name}: ${subject}, version ${version}`),
    ...((metadata ?? ruleSet) === undefined ? [] : lines(stringify({ metadata, ruleSet })).map((line) => `// ${line}`)),
  ];
}

/** Null if it takes too long. */
export function difference(older: Version, newer: Version): Line[] | null {
  const changes = diffArrays(linesOf(older), linesOf(newer), { timeout: TIMEOUT_MS });
  if (!changes) return null;
  let [from, to] = [0, 0];
  return changes.flatMap(({ added, removed, value }, index): Line[] => {
    const kind = added ? "added" : removed ? "removed" : "same";
    const lines = value.map((text): Line => ({ kind, text, from: added ? undefined : ++from, to: removed ? undefined : ++to }));
    const [head, tail] = [index === 0 ? 0 : CONTEXT_LINES, index === changes.length - 1 ? 0 : CONTEXT_LINES];
    const skipped = lines.length - head - tail;
    if (kind !== "same" || skipped <= CONTEXT_LINES) return lines;
    return lines.toSpliced(head, skipped, { kind: "skipped", text: `${skipped} unchanged lines` });
  });
}
