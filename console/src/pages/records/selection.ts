// Which records are shown: the URL's parameters, and the API's that follow from them. Pure.
import type { Parameters } from "../../core/api";
import { type Int, parseInteger } from "../../core/json";
import { escapedPattern, quoted, quotedName } from "./conditions";

export const STARTS: [string, string][] = [
  ["", "Newest first"],
  ["beginning", "From the beginning"],
  ["offset", "From an offset"],
  ["time", "From a time"],
  ["age", "From an age"],
  ["live", "Live tail"],
];
export const ENDS: [string, string][] = [["", "None"], ["offset", "Before an offset"], ["time", "Before a time"]];
export const SCOPES: [string, string][] = [
  ["", "Key or value"],
  ["key", "Key"],
  ["value", "Value"],
  ["header", "Header"],
  ["condition", "Fields, by a condition"],
];
/** The first is the default. */
export const LIMITS = [50, 500, 5000] as const;

const UNITS_MS: Record<string, number> = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000, w: 604_800_000 };
const NAMES = ["from", "at", "to", "end", "partition", "in", "header", "search", "limit", "uncommitted"] as const;

/** "" is each parameter's default. `at` belongs to `from` and `end` to `to`: an offset, a time in milliseconds, or an age such as `2h`. */
export type Selection = Record<(typeof NAMES)[number], string>;

export function selectionOf(query: URLSearchParams): Selection {
  return Object.fromEntries(NAMES.map((name) => [name, query.get(name) ?? ""])) as Selection;
}

export function limitOf({ limit }: Selection): number {
  return LIMITS.find((each) => String(each) === limit) ?? LIMITS[0];
}

/** The search as a condition of the broker's filters. Quotes, `%`, `_` and `\` in a plain search are text. */
export function conditionOf({ in: scope, header, search }: Selection): string | null {
  if (scope === "condition") return search.trim() || null;
  const like = `like ${quoted(`%${escapedPattern(search)}%`)}`;
  if (scope === "header") return header || search ? `header.${quotedName(header)} ${like}` : null;
  if (!search) return null;
  return scope === "key" || scope === "value" ? `${scope} ${like}` : `key ${like} or value ${like}`;
}

export function tailParameters(selection: Selection): Parameters {
  return { partition: selection.partition || null, where: conditionOf(selection), uncommitted: selection.uncommitted ? true : null };
}

export function isBackward({ from }: Selection): boolean {
  return !["beginning", "offset", "time", "age"].includes(from);
}

function ageMs(text: string): number {
  const [, amount, unit = ""] = /^(\d+(?:\.\d+)?) ?(ms|[smhdw])$/.exec(text.trim()) ?? [];
  if (!amount) throw new Error("The age must be a number with a unit, such as 90s, 15m, 2h or 7d.");
  return Math.round(Number(amount) * (UNITS_MS[unit] ?? 1));
}

export type Bounds = Record<"offset" | "until_offset" | "since" | "until", Int | null>;

/** The bounds as scans and copies take them. An age counts back from `nowMs`. Throws if one is malformed. */
export function boundsOf({ from, at, to, end }: Selection, nowMs: number): Bounds {
  const bound = (applies: boolean, text: string, name: string): Int | null => (applies && text.trim() ? parseInteger(text, name) : null);
  const ending = from === "live" ? "" : to;
  return {
    offset: bound(from === "offset", at, "The offset"),
    until_offset: bound(ending === "offset", end, "The end offset"),
    since: from === "age" ? Math.max(0, nowMs - ageMs(at)) : bound(from === "time", at, "The time"),
    until: bound(ending === "time", end, "The end time"),
  };
}

export function scanParameters(selection: Selection, nowMs: number): Parameters {
  return { ...tailParameters(selection), ...boundsOf(selection, nowMs), backward: isBackward(selection) };
}
