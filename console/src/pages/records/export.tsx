// Exports the listed records. They are read again in full, because the list has only previews.
import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { get, path } from "../../core/api";
import { csvLine, download } from "../../core/download";
import { count, plural } from "../../core/format";
import { type Int, stringify } from "../../core/json";
import { Button } from "../../ui/button";
import { FormDialog } from "../../ui/dialog";
import { Select } from "../../ui/fields";
import { toast } from "../../ui/toast";
import { payloadOf, toBase64, toHex } from "./bytes";
import { type Formats, detailParameters, isReadByBroker } from "./formats";
import type { RecordDetails, RecordPreview, Side, StoredRecord, StoredRecords } from "./types";

/** The API's greatest `limit`. */
const READ_RECORDS_MAX = 1000;
const COLUMNS = ["topic", "partition", "offset", "timestamp", "key", "key_format", "value", "value_format", "headers", "headers_format"];
const HINTS = {
  jsonl: "Exact bytes, headers and times. The command “klamm produce --json” writes them to a topic again.",
  shown: "Keys and values in the list's formats, with JSON embedded. Other binary data is base64.",
  csv: "For spreadsheets, in the list's formats. Other binary data is base64, and text that looks like a formula gets an apostrophe.",
};
const OPTIONS: [Format, string][] = [["jsonl", "JSON lines, exact"], ["shown", "JSON lines, as shown"], ["csv", "CSV"]];
/** The formats whose text is JSON. */
const JSON_FORMATS = ["schema", "json", "integer", "messagepack", "windowed"];

type Format = keyof typeof HINTS;

/** The records of the rows, by partition and offset. Throws if one is gone. */
export async function* readInFull(topic: string, rows: RecordPreview[], signal: AbortSignal): AsyncGenerator<[RecordPreview, StoredRecord]> {
  const sorted = rows.toSorted((a, b) => a.partition - b.partition || (a.offset < b.offset ? -1 : 1));
  let read: StoredRecord[] = [];
  for (const [index, row] of sorted.entries()) {
    const find = (): StoredRecord | undefined => read.find(({ partition, offset }) => partition === row.partition && offset === row.offset);
    if (!find()) {
      const span = ({ offset }: { offset: Int }): number => Number(BigInt(offset) - BigInt(row.offset)) + 1;
      const near = sorted.slice(index).findLast((each) => each.partition === row.partition && span(each) <= READ_RECORDS_MAX) ?? row;
      const query = { offset: row.offset, limit: span(near), uncommitted: true };
      read = (await get<StoredRecords>(path`api/v1/topics/${topic}/partitions/${row.partition}/records`, query, signal)).records;
    }
    const record = find();
    if (!record) throw new Error(`Offset ${row.offset} of partition ${row.partition} was deleted meanwhile. Search again, and then export.`);
    yield [row, record];
  }
}

/** A whole key or value, and the name of the format that its text is in. */
interface Shown {
  text: string | null;
  format: string;
  error?: string;
}

/** The key and the value as the list shows them. The broker is asked again only for a converted text that the list has cut off. */
async function shownSides(row: RecordPreview, record: StoredRecord, formats: Formats, signal: AbortSignal): Promise<Record<Side, Shown>> {
  let details: RecordDetails | undefined;
  const shown = async (side: Side): Promise<Shown> => {
    const [preview, bytes, chosen] = [row[side], payloadOf(record, side), formats[side]];
    if (!preview || !bytes) return { text: null, format: "null" };
    if (chosen === "hex") return { text: toHex(bytes), format: chosen };
    const unread = (error?: string | null): Shown => ({ text: toBase64(bytes), format: "base64", error: error ?? undefined });
    if (preview.format === "hex") return unread(preview.error);
    const format = preview.format === "schema" ? "schema" : chosen || "text";
    if (!preview.truncated) return { text: preview.text, format };
    if (format !== "schema" && !isReadByBroker(chosen)) return { text: record[side] ?? null, format };
    const target = path`api/v1/topics/${record.topic}/partitions/${record.partition}/offsets/${record.offset}`;
    details ??= await get<RecordDetails>(target, { ...detailParameters(formats), uncommitted: true }, signal);
    const [decoded, formatted] = [details[`decoded_${side}`], details[`formatted_${side}`]];
    const text = formatted ? formatted.text : decoded?.json;
    return text == null ? unread((formatted ?? decoded)?.error) : { text, format };
  };
  return { key: await shown("key"), value: await shown("value") };
}

function csvRow({ topic, partition, offset, timestamp, headers, headers_base64 }: StoredRecord, { key, value }: Record<Side, Shown>): string {
  const cells = ({ text, format }: Shown): (string | Int | null)[] => {
    // As text, a negative number would get the apostrophe of a formula.
    if (text !== null && format === "integer") return [BigInt(text), format];
    return [format === "float" && Number.isFinite(Number(text)) ? Number(text) : text, format];
  };
  const pairs = [stringify(headers_base64 ?? headers), headers_base64 ? "base64" : "text"];
  return csvLine([topic, partition, offset, timestamp, ...cells(key), ...cells(value), ...pairs]);
}

function jsonLine({ topic, partition, offset, timestamp, headers, headers_base64 }: StoredRecord, sides: Record<Side, Shown>): string {
  const members = (side: Side): string => {
    const { text, format, error } = sides[side];
    const isJson = JSON_FORMATS.includes(format) || (format === "float" && Number.isFinite(Number(text)));
    // JSON goes in as it is, so its numbers keep their digits. It has line ends only between tokens.
    const json = text !== null && isJson ? text.replace(/[\r\n]/g, " ") : stringify(text);
    return `"${side}":${json},${stringify({ [`${side}_format`]: format, [`${side}_error`]: error }).slice(1, -1)}`;
  };
  const [head, tail] = [stringify({ topic, partition, offset, timestamp }), stringify({ headers, headers_base64 })];
  return `${head.slice(0, -1)},${members("key")},${members("value")},${tail.slice(1)}\n`;
}

interface Props {
  topic: string;
  rows: RecordPreview[];
  formats: Formats;
}

function ExportDialog({ topic, rows, formats, onClose }: Props & { onClose: () => void }): VNode {
  const [format, setFormat] = useState<Format>(formats.key || formats.value ? "shown" : "jsonl");
  const [done, setDone] = useState(0);
  const [stop] = useState(() => new AbortController());
  useEffect(() => () => stop.abort(), []);
  const save = async (): Promise<void> => {
    // Spreadsheets take a file for UTF-8 only with a byte order mark.
    const parts: BlobPart[] = format === "csv" ? ["\ufeff", csvLine(COLUMNS)] : [];
    let written = 0;
    for await (const [row, record] of readInFull(topic, rows, stop.signal)) {
      if (format === "jsonl") parts.push(`${stringify(record)}\n`);
      else parts.push((format === "csv" ? csvRow : jsonLine)(record, await shownSides(row, record, formats, stop.signal)));
      setDone(++written);
    }
    download(`${topic}.${format === "csv" ? "csv" : "jsonl"}`, parts);
    toast(`Exported ${plural(written, "record")}.`);
  };
  return (
    <FormDialog title={`Export ${plural(rows.length, "record")}`} action="Download" onSubmit={save} onClose={onClose}>
      <Select<Format> label="Format" hint={HINTS[format]} value={format} options={OPTIONS} onChange={setFormat} />
      {done > 0 && <progress aria-label={`${count(done)} read`} value={done} max={rows.length} />}
    </FormDialog>
  );
}

export function ExportButton({ topic, rows, formats }: Props): VNode {
  // The rows of the moment of the click: a tail moves on.
  const [chosen, setChosen] = useState<RecordPreview[]>();
  return (
    <>
      <Button icon="download" disabled={rows.length === 0} onClick={() => setChosen(rows)}><span class="record-label">Export</span></Button>
      {chosen && <ExportDialog topic={topic} rows={chosen} formats={formats} onClose={() => setChosen(undefined)} />}
    </>
  );
}
