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
import type { RecordDetails, RecordPreview, Side, StoredRecord } from "./types";

/** The API's greatest `limit`. */
const READ_RECORDS_MAX = 1000;
const COLUMNS = ["topic", "partition", "offset", "timestamp", "key", "key_format", "value", "value_format", "headers", "headers_format"];
const HINTS = {
  jsonl: "Exact bytes, headers and times. The command “klamm produce --json” writes them to a topic again.",
  csv: "For spreadsheets. Schemas are decoded, other binary data is base64, and text that looks like a formula gets an apostrophe.",
};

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
      read = (await get<{ records: StoredRecord[] }>(path`api/v1/topics/${topic}/partitions/${row.partition}/records`, query, signal)).records;
    }
    const record = find();
    if (!record) throw new Error(`Offset ${row.offset} of partition ${row.partition} was deleted meanwhile. Search again, and then export.`);
    yield [row, record];
  }
}

async function csvRow(row: RecordPreview, record: StoredRecord, signal: AbortSignal): Promise<string> {
  const { topic, partition, offset, timestamp, headers, headers_base64 } = record;
  const details = [row.key, row.value].some((each) => each?.format === "schema")
    ? await get<RecordDetails>(path`api/v1/topics/${topic}/partitions/${partition}/offsets/${offset}`, { uncommitted: true }, signal)
    : undefined;
  const cells = (side: Side): (string | null)[] => {
    const [json, base64, text] = [details?.[`decoded_${side}`]?.json, record[`${side}_base64`], record[side]];
    if (json != null) return [json, "schema"];
    return base64 === undefined ? [text ?? null, text == null ? "null" : "text"] : [base64, "base64"];
  };
  const pairs = [stringify(headers_base64 ?? headers), headers_base64 ? "base64" : "text"];
  return csvLine([topic, partition, offset, timestamp, ...cells("key"), ...cells("value"), ...pairs]);
}

function ExportDialog({ topic, rows, onClose }: { topic: string; rows: RecordPreview[]; onClose: () => void }): VNode {
  const [format, setFormat] = useState<Format>("jsonl");
  const [done, setDone] = useState(0);
  const [stop] = useState(() => new AbortController());
  useEffect(() => () => stop.abort(), []);
  const save = async (): Promise<void> => {
    // Spreadsheets take a file for UTF-8 only with a byte order mark.
    const parts: BlobPart[] = format === "csv" ? ["\ufeff", csvLine(COLUMNS)] : [];
    let written = 0;
    for await (const [row, record] of readInFull(topic, rows, stop.signal)) {
      parts.push(format === "csv" ? await csvRow(row, record, stop.signal) : `${stringify(record)}\n`);
      setDone(++written);
    }
    download(`${topic}.${format}`, parts);
    toast(`Exported ${plural(written, "record")}.`);
  };
  return (
    <FormDialog title={`Export ${plural(rows.length, "record")}`} action="Download" onSubmit={save} onClose={onClose}>
      <Select<Format> label="Format" hint={HINTS[format]} value={format} options={[["jsonl", "JSON lines"], ["csv", "CSV"]]} onChange={setFormat} />
      {done > 0 && <progress aria-label={`${count(done)} read`} value={done} max={rows.length} />}
    </FormDialog>
  );
}

export function ExportButton({ topic, rows }: { topic: string; rows: RecordPreview[] }): VNode {
  // The rows of the moment of the click: a tail moves on.
  const [chosen, setChosen] = useState<RecordPreview[]>();
  return (
    <>
      <Button icon="download" disabled={rows.length === 0} onClick={() => setChosen(rows)}>Export</Button>
      {chosen && <ExportDialog topic={topic} rows={chosen} onClose={() => setChosen(undefined)} />}
    </>
  );
}
