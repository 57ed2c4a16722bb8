// A key, value or header while it is edited, and the request that sends a record. Pure.
//
// Contract: what was not edited is sent as the same bytes. A text area turns each line end into LF, so a text keeps its kind of line end
// apart, and one that mixes kinds is edited in hex.
import { parseInteger, stringify } from "../../core/json";
import { type Bytes, fromHex, fromText, jsonError, toBase64, toHex, toText } from "./bytes";
import type { Side } from "./types";

/** More would stall a text area. Such data can be sent again or replaced. */
const EDITABLE_BYTES_MAX = 256 << 10;

export type Format = "text" | "json" | "hex" | "schema" | "null";

export interface Draft {
  format: Format;
  /** Null if `original` is too large to edit. */
  text: string | null;
  lineEnd: "\n" | "\r\n" | "\r";
  /** What is sent, until the first edit. `json` is what its schema decodes it to. */
  original?: { bytes: Bytes; json: string | null };
  /** For the format `schema`; "" is the default. */
  subject?: string;
  version?: string;
  message?: string;
  /** The field of a template that must be edited before it encodes. */
  warning?: string;
}

export interface HeaderDraft {
  id: number;
  name: string;
  value: Draft;
}

export function blank(format: Format): Draft {
  return { format, text: "", lineEnd: "\n" };
}

/** Bytes for a text area; null if it can't hold them. */
function asText(bytes: Bytes): Pick<Draft, "text" | "lineEnd"> | null {
  const text = toText(bytes);
  const [lineEnd = "\n", other] = new Set(text?.match(/\r\n|\r|\n/g) as Draft["lineEnd"][] | null);
  return text === null || other ? null : { text: text.replaceAll(lineEnd, "\n"), lineEnd };
}

export function draftOf(bytes: Bytes | null, json: string | null = null): Draft {
  if (bytes === null) return blank("null");
  const original = { bytes, json };
  if (Math.max(bytes.length, json?.length ?? 0) > EDITABLE_BYTES_MAX) return { ...blank("text"), text: null, original };
  if (json !== null) return { ...blank("schema"), text: json, original };
  const text = asText(bytes);
  return text && !bytes.includes(0) ? { format: "text", ...text, original } : { ...blank("hex"), text: toHex(bytes), original };
}

function typedBytes({ format, text, lineEnd }: Draft): Bytes | null {
  return format === "hex" ? fromHex(text ?? "") : fromText((text ?? "").replaceAll("\n", lineEnd));
}

/** The same data in another format. Where that can't express it, text stays for the user to change, but hex digits never become text. */
export function converted(draft: Draft, format: Format): Draft {
  const { original } = draft;
  if (format === "null") return blank(format);
  if (format === "schema" && draft.format === "hex" && !original?.json) return blank(format);
  if (format === "schema") return original?.json ? { ...draft, format, text: original.json } : { ...draft, format, original: undefined };
  const bytes = original?.bytes ?? typedBytes(draft);
  const shown = bytes && (format === "hex" ? { text: toHex(bytes) } : asText(bytes));
  if (draft.format === "hex" && bytes && !shown) return blank(format);
  return shown ? { ...draft, format, ...shown } : { ...draft, format, original: undefined };
}

function checkJson(draft: Draft, name: string): void {
  const error = jsonError(draft.text ?? "");
  if (error) throw new Error(`${name} is not JSON: ${error}`);
}

function base64Of(draft: Draft, name: string): string | null {
  if (draft.format === "null") return null;
  if (draft.format === "json") checkJson(draft, name);
  const bytes = draft.original?.bytes ?? typedBytes(draft);
  if (!bytes) throw new Error(`${name} must be pairs of hexadecimal digits, such as 00 ff.`);
  return toBase64(bytes);
}

/** The body of `POST …/records`. JSON for a schema goes in as it was typed, so its numbers keep their digits. */
export function requestBody(sides: Record<Side, Draft>, headers: HeaderDraft[], partition: string, overrides: object): string {
  const members = partition ? [`"partition":${Number(partition)}`] : [];
  const encode: Partial<Record<Side, object>> = {};
  for (const side of ["key", "value"] as const) {
    const draft = sides[side];
    if (draft.format === "schema" && !draft.original) {
      checkJson(draft, `The ${side}`);
      const version = draft.version ? parseInteger(draft.version, "The version") : undefined;
      encode[side] = { subject: draft.subject || undefined, version, message: draft.message || undefined };
      members.push(`"${side}":${draft.text}`);
    } else if (draft.format !== "null") {
      members.push(`"${side}_base64":"${base64Of(draft, `The ${side}`)}"`);
    }
  }
  // What is encoded anew names its schema in its first bytes. A header of the original would override that.
  const stale = Object.keys(encode).map((side) => `__${side}_schema_id`);
  const pairs = headers.filter(({ name }) => !stale.includes(name)).map(({ name, value }) => [name, base64Of(value, `The header ${name}`)]);
  members.push(`"headers_base64":${stringify(pairs)}`);
  const others = Object.entries({ ...overrides, encode: stale.length > 0 ? encode : null }).map(([name, value]) => `"${name}":${stringify(value)}`);
  return `{${others.join(",")},"records":[{${members.join(",")}}]}`;
}
