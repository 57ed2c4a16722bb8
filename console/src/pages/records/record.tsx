// One record in full, at `?record=PARTITION-OFFSET`.
import type { VNode } from "preact";
import { useMemo, useState } from "preact/hooks";
import { get, path } from "../../core/api";
import { download } from "../../core/download";
import { time } from "../../core/format";
import { stringify } from "../../core/json";
import { useQuery } from "../../core/query";
import { Button, ChangeButton } from "../../ui/button";
import { Dialog } from "../../ui/dialog";
import { Badge } from "../../ui/layout";
import { Loaded } from "../../ui/states";
import { type Column, Table } from "../../ui/table";
import { Text } from "../../ui/text";
import { type Bytes, headersOf, payloadOf, toHex, toText } from "./bytes";
import { type Formats, detailParameters } from "./formats";
import { isLetter } from "./letters";
import { Payload } from "./payload";
import type { RecordDetails, Side, StoredRecord } from "./types";

/** A longer header is cut in the table, and can be opened below it. */
const HEADER_BYTES_MAX = 1024;

type Header = [string, Bytes | null];

function Headers({ headers, file }: { headers: Header[]; file: string }): VNode {
  const [opened, setOpened] = useState<Header>();
  const cut = (text: string): string => (text.length > HEADER_BYTES_MAX ? `${text.slice(0, HEADER_BYTES_MAX)}…` : text);
  const value = (header: Header): VNode => {
    const [, bytes] = header;
    if (bytes && bytes.length > HEADER_BYTES_MAX) return <Button onClick={() => setOpened(header)}>Show the value</Button>;
    const text = bytes && toText(bytes);
    return <span class="mono">{bytes && text === null ? <><Badge>hex</Badge> {toHex(bytes)}</> : <Text value={text} />}</span>;
  };
  const columns: Column<Header>[] = [
    { title: "Header", cell: ([name]) => <span class="mono"><Text value={cut(name)} /></span> },
    { title: "Value", kind: "wide", cell: value },
  ];
  return (
    <>
      <Table label="Headers" columns={columns} rows={headers} rowKey={(_, index) => index} empty={<p class="muted">No headers.</p>} />
      {opened && <Payload key={headers.indexOf(opened)} title="Header value" bytes={opened[1]} file={`${file}-header`} />}
    </>
  );
}

function Details({ details, formats, onEdit, onFilter, onRedrive }: { details: RecordDetails } & Actions): VNode {
  const { record } = details;
  const [key, value, headers] = useMemo(() => [payloadOf(record, "key"), payloadOf(record, "value"), headersOf(record)] as const, [record]);
  const file = `${record.topic}-${record.partition}-${record.offset}`;
  const payload = (side: Side, title: string, bytes: Bytes | null): VNode => (
    <Payload
      title={title}
      bytes={bytes}
      decoded={details[`decoded_${side}`]}
      chosen={formats[side]}
      formatted={details[`formatted_${side}`]}
      filter={{ side, onFilter }}
      file={`${file}-${side}`}
    />
  );
  return (
    <div class="stack">
      <p class="muted">{time(record.timestamp)} · timestamp {String(record.timestamp)}</p>
      {payload("key", "Key", key)}
      {payload("value", "Value", value)}
      <Headers headers={headers} file={file} />
      <div class="row end">
        <Button icon="download" onClick={() => download(`${file}.jsonl`, [`${stringify(record)}\n`])}>Download the record</Button>
        {isLetter(record) && <ChangeButton onClick={() => onRedrive(record)}>Redrive</ChangeButton>}
        <ChangeButton kind="primary" icon="edit" onClick={() => onEdit(details)}>Edit and send again</ChangeButton>
      </div>
    </div>
  );
}

interface Actions {
  formats: Formats;
  onEdit: (details: RecordDetails) => void;
  onFilter: (condition: string) => void;
  onRedrive: (letter: StoredRecord) => void;
}

interface Props extends Actions {
  topic: string;
  id: string;
  uncommitted: boolean;
  onClose: () => void;
}

export function RecordDialog({ topic, id, uncommitted, onClose, ...actions }: Props): VNode {
  const { formats } = actions;
  const [, partition, offset] = /^(\d+)-(\d+)$/.exec(id) ?? [];
  const load = async (signal: AbortSignal): Promise<RecordDetails> => {
    if (!partition || !offset) throw new Error("The URL must name a record by its partition and offset, as in record=0-42.");
    return await get(path`api/v1/topics/${topic}/partitions/${partition}/offsets/${offset}`, { ...detailParameters(formats), uncommitted }, signal);
  };
  const query = useQuery(load, [topic, id, formats.key, formats.value, uncommitted]);
  return (
    <Dialog wide title={offset ? `Partition ${partition}, offset ${offset}` : "Record"} onClose={onClose}>
      <Loaded query={query}>{(details) => <Details details={details} {...actions} />}</Loaded>
    </Dialog>
  );
}
