// Bytes as text, hex and base64, without loss. Pure.
import type { Side, StoredRecord } from "./types";

export type Bytes = Uint8Array<ArrayBuffer>;

const HEX_LINE_BYTES = 16;
/** A multiple of 3, and few enough to be the arguments of a call. */
const BASE64_CHUNK_BYTES = 3 * 4096;

export function fromText(text: string): Bytes {
  return new TextEncoder().encode(text);
}

/** Null if it is not UTF-8. A byte order mark stays. */
export function toText(bytes: Bytes): string | null {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return null;
  }
}

function fromBase64(base64: string): Bytes {
  const binary = atob(base64);
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < binary.length; at++) bytes[at] = binary.charCodeAt(at);
  return bytes;
}

export function toBase64(bytes: Bytes): string {
  let base64 = "";
  for (let at = 0; at < bytes.length; at += BASE64_CHUNK_BYTES) {
    base64 += btoa(Reflect.apply(String.fromCharCode, null, bytes.subarray(at, at + BASE64_CHUNK_BYTES)) as string);
  }
  return base64;
}

export function toHex(bytes: Bytes): string {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");
}

/** Null unless it is pairs of hexadecimal digits. White space does not count. */
export function fromHex(hex: string): Bytes | null {
  const digits = hex.replace(/\s/g, "");
  if (digits.length % 2 === 1 || /[^\da-f]/i.test(digits)) return null;
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/** Lines of an address, bytes, and their ASCII. */
export function hexDump(bytes: Bytes, start: number, end: number): string {
  const lines = [];
  for (let at = start; at < Math.min(end, bytes.length); at += HEX_LINE_BYTES) {
    const line = bytes.subarray(at, at + HEX_LINE_BYTES);
    const ascii = Array.from(line, (byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${toHex(line).padEnd(HEX_LINE_BYTES * 3)} ${ascii}`);
  }
  return lines.join("\n");
}

export function payloadOf(record: StoredRecord, side: Side): Bytes | null {
  const [text, base64] = [record[side], record[`${side}_base64`]];
  return base64 === undefined ? (text == null ? null : fromText(text)) : fromBase64(base64);
}

export function headersOf(record: StoredRecord): [string, Bytes | null][] {
  const read = record.headers_base64 ? fromBase64 : fromText;
  return (record.headers_base64 ?? record.headers).map(([name, value]) => [name, value === null ? null : read(value)]);
}

/** Why a text is not JSON; null if it is. The parsed value is dropped, because its numbers are rounded. */
export function jsonError(text: string): string | null {
  try {
    JSON.parse(text);
    return null;
  } catch (thrown) {
    return thrown instanceof Error ? thrown.message : String(thrown);
  }
}
