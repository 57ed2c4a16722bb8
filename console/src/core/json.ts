// JSON without rounding. JavaScript's numbers hold integers up to 2^53 only.

/** A 64-bit integer of the API: a `bigint` where a number would be rounded. */
export type Int = number | bigint;

type Reviver = (key: string, value: unknown, context?: { source?: string }) => unknown;

const TOO_OLD = "This browser would round 64-bit numbers. The console needs Chrome 114, Firefox 135, Safari 18.4 or later.";

/** Parses JSON, and gives each number to `convert` with its text. */
export function parseWithNumbers(text: string, convert: (source: string, value: number) => unknown): unknown {
  const revive: Reviver = (_, value, context) => {
    if (typeof value !== "number") return value;
    if (context?.source === undefined) throw new Error(TOO_OLD);
    return convert(context.source, value);
  };
  return JSON.parse(text, revive);
}

/** Parses JSON. Integers beyond 2^53 become `bigint`. */
export function parse(text: string): unknown {
  if (!/[:,[]\s*-?\d{16}/.test(text)) return JSON.parse(text);
  return parseWithNumbers(text, (source, value) => (Number.isSafeInteger(value) || /[.e]/i.test(source) ? value : BigInt(source)));
}

/** Marks JSON text of a number, so that `stringify` writes it as it is. */
export function rawNumber(source: string): unknown {
  const { rawJSON } = JSON as { rawJSON?: (text: string) => unknown };
  if (!rawJSON) throw new Error(TOO_OLD);
  return rawJSON(source);
}

/** Writes JSON, with `bigint` as plain integers. */
export function stringify(value: unknown): string {
  return JSON.stringify(value, (_, each: unknown) => (typeof each === "bigint" ? rawNumber(String(each)) : each));
}

/** An integer that a user typed, or an error that names the field. */
export function parseInteger(text: string, field: string): Int {
  if (!/^-?\d+$/.test(text.trim())) throw new Error(`${field} must be a whole number.`);
  return Number.isSafeInteger(Number(text)) ? Number(text) : BigInt(text.trim());
}

export type TokenKind = "key" | "string" | "number" | "literal" | "punctuation";

/** JSON text with indentation, as tokens; null if it is not JSON. Numbers, escapes, order and duplicate keys stay as they were written. */
export function indentedTokens(text: string): [TokenKind, string][] | null {
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  const words = text.match(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g) ?? [];
  let depth = 0;
  // Without a bound, deep nesting would make the output quadratic.
  const line = (): string => `\n${"  ".repeat(Math.min(depth, 32))}`;
  return words.map((word, index): [TokenKind, string] => {
    if (word.startsWith('"')) return [words[index + 1] === ":" ? "key" : "string", word];
    if (word === "{" || word === "[") depth += 1;
    if (word === "}" || word === "]") depth -= 1;
    if (word === "{" || word === "[" || word === ",") return ["punctuation", word + line()];
    if (word === "}" || word === "]") return ["punctuation", line() + word];
    if (word === ":") return ["punctuation", ": "];
    if (/^[{[]/.test(word)) return ["punctuation", word.replace(/\s/g, "")];
    return [/^[-\d]/.test(word) ? "number" : "literal", word];
  });
}

/** JSON text with indentation. Other text stays as it is. */
export function indented(text: string): string {
  return indentedTokens(text)?.map(([, token]) => token).join("") ?? text;
}
