// A key, value or header in each format that fits it. Large ones are shown a part at a time.
import type { VNode } from "preact";
import { useMemo, useState } from "preact/hooks";
import { download } from "../../core/download";
import { bytes as size, count, sentence } from "../../core/format";
import { Button, Segments } from "../../ui/button";
import { Badge, Notice } from "../../ui/layout";
import { Code, Text, visible } from "../../ui/text";
import { type Bytes, hexDump, jsonError, toText } from "./bytes";
import type { DecodedPayload } from "./types";

/** In UTF-16 units. */
const TEXT_PART = 32 << 10;
const HEX_PART_BYTES = 4 << 10;
/** Longer JSON is shown as text, in parts. */
const INDENTED_MAX = 128 << 10;

type Format = "schema" | "json" | "text" | "hex";

/** A part of a text. A surrogate pair is never split. */
function textPart(text: string, part: number): string {
  const boundary = (at: number): number => ((text.codePointAt(at - 1) ?? 0) > 0xffff ? at + 1 : at);
  return text.slice(boundary(part * TEXT_PART), boundary((part + 1) * TEXT_PART));
}

/** Shows `text`, or without it the bytes in hex. */
function Parts({ label, bytes, text, json }: { label: string; bytes: Bytes; text: string | null; json: boolean }): VNode {
  const [part, setPart] = useState(0);
  if (text !== null && json && text.length <= INDENTED_MAX) return <Code label={label} text={text} json />;
  const parts = Math.ceil(text === null ? bytes.length / HEX_PART_BYTES : text.length / TEXT_PART);
  const shown = text === null ? hexDump(bytes, part * HEX_PART_BYTES, (part + 1) * HEX_PART_BYTES) : textPart(text, part);
  return (
    <>
      <div class={text === null ? "record-hex" : undefined}><Code key={part} label={label} text={shown} /></div>
      {parts > 1 && (
        <div class="row end">
          <span class="muted">Part {count(part + 1)} of {count(parts)}</span>
          <Button disabled={part === 0} onClick={() => setPart(0)}>First</Button>
          <Button disabled={part === 0} onClick={() => setPart(part - 1)}>Previous</Button>
          <Button disabled={part === parts - 1} onClick={() => setPart(part + 1)}>Next</Button>
          <Button disabled={part === parts - 1} onClick={() => setPart(parts - 1)}>Last</Button>
        </div>
      )}
    </>
  );
}

interface Props {
  title: string;
  bytes: Bytes | null;
  decoded?: DecodedPayload | null;
  /** The name of its download, without an extension. */
  file: string;
}

export function Payload({ title, bytes, decoded, file }: Props): VNode {
  const text = useMemo(() => bytes && toText(bytes), [bytes]);
  const formats = useMemo(() => {
    const all: [Format, string, boolean][] = [
      ["schema", "Schema", decoded?.json != null],
      ["json", "JSON", text !== null && text.length <= INDENTED_MAX && /^\s*[[{]/.test(text) && jsonError(text) === null],
      ["text", "Text", text !== null],
      ["hex", "Hex", true],
    ];
    return all.filter(([, , fits]) => fits).map(([format, name]): [Format, string] => [format, name]);
  }, [text, decoded]);
  const [format, setFormat] = useState<Format>(decoded?.error ? "hex" : (formats[0]?.[0] ?? "hex"));
  if (!bytes?.length) return <div class="row" role="group" aria-label={title}><h3>{title}</h3><Text value={text} /></div>;
  const json = format === "schema" ? (decoded?.json ?? null) : null;
  const save = (): void => download(`${file}.${json === null ? "bin" : "json"}`, [json ?? bytes]);
  return (
    <div class="record-payload">
      <div class="row">
        <h3>{title}</h3>
        <small title={`${count(bytes.length)} bytes`}>{size(bytes.length)}</small>
        {decoded?.json != null && decoded.schema_id !== null && <Badge tone="info">Schema id {decoded.schema_id}</Badge>}
        <span class="grow" />
        <Segments label={`${title} format`} value={format} options={formats} onChange={setFormat} />
        <Button kind="quiet" icon="download" label={`Download the ${title.toLowerCase()}`} onClick={save} />
      </div>
      {decoded?.error && <Notice tone="warning" title="Not decoded by a schema">{visible(sentence(decoded.error))}</Notice>}
      <Parts key={format} label={title} bytes={bytes} text={format === "hex" ? null : (json ?? text)} json={format === "json" || json !== null} />
    </div>
  );
}
