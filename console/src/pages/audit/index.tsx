// The events of the audit topic, newest first. The page reads them as any other topic's records, so it needs only Read on that topic.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { get, path } from "../../core/api";
import { time } from "../../core/format";
import { useQuery } from "../../core/query";
import { href, setParameters, useParameter, useRoute } from "../../core/router";
import { useSession } from "../../core/session";
import { Button } from "../../ui/button";
import { Dialog } from "../../ui/dialog";
import { Search } from "../../ui/fields";
import { Badge, Card, Page } from "../../ui/layout";
import { Empty, Loaded, Loading } from "../../ui/states";
import { type Column, Table } from "../../ui/table";
import { Text } from "../../ui/text";
import { payloadOf } from "../records/bytes";
import { readInFull } from "../records/export";
import { Payload } from "../records/payload";
import { Scan, type ScanView } from "../records/scan";
import { selectionOf } from "../records/selection";
import type { RecordDetails, RecordPreview } from "../records/types";
import { type AuditEvent, eventOf } from "./event";
import "./audit.css";

/** Longer text is cut in the table. The event's dialog has all of it. */
const CELL_CHARACTERS_MAX = 200;

function Cell({ text }: { text: string | undefined }): VNode {
  if (text === undefined) return <>–</>;
  return <span class="audit-cell"><Text value={text.length > CELL_CHARACTERS_MAX ? `${text.slice(0, CELL_CHARACTERS_MAX)}…` : text} /></span>;
}

/** A scan returns only the beginning of each record, so the table reads its rows again in full. */
function Events({ topic, rows, empty }: { topic: string; rows: RecordPreview[]; empty: VNode }): VNode {
  const { segments, query } = useRoute();
  const load = async (signal: AbortSignal): Promise<AuditEvent[]> => {
    const events = new Map<RecordPreview, AuditEvent>();
    for await (const [row, record] of readInFull(topic, rows, signal)) events.set(row, eventOf(record));
    return rows.flatMap((row) => events.get(row) ?? []);
  };
  // A scan only appends rows.
  const events = useQuery(load, [rows.length], { keepPrevious: true });
  const columns: Column<AuditEvent>[] = [
    { title: "Time", cell: (event) => <a class="record-time" href={href(segments, { ...Object.fromEntries(query), event: event.id })}>{time(event.time)}</a> },
    { title: "User", cell: ({ user }) => <Cell text={user} /> },
    { title: "Address", cell: ({ address }) => <Cell text={address} /> },
    { title: "Event", cell: ({ message, count }) => <><Cell text={message} /> {count && <Badge>× <Text value={count} /></Badge>}</> },
    { title: "Resource", kind: "wide", cell: ({ resource }) => <Cell text={resource} /> },
    { title: "Outcome", cell: ({ status }) => (status ? <Badge tone={status === "Success" ? "good" : "bad"}><Text value={status} /></Badge> : "–") },
  ];
  if (rows.length === 0) return empty;
  return <Loaded query={events}>{(all) => <Table label="Events" columns={columns} rows={all} rowKey={({ id }) => id} empty={!events.error && <Loading />} />}</Loaded>;
}

const VIEW: ScanView = {
  noun: "event",
  Rows: Events,
  noMatch: <Empty title="No event matches.">The search is case-sensitive, and sees the whole JSON of each event.</Empty>,
  noRows: <Empty icon="audit" title="No events yet." />,
};

function EventDialog({ topic, id }: { topic: string; id: string }): VNode {
  const [partition = "", offset = ""] = id.split("-");
  const load = async (signal: AbortSignal): Promise<ReturnType<typeof payloadOf>> =>
    payloadOf((await get<RecordDetails>(path`api/v1/topics/${topic}/partitions/${partition}/offsets/${offset}`, {}, signal)).record, "value");
  const query = useQuery(load, [topic, id]);
  return (
    <Dialog wide title="Audit event" onClose={() => setParameters({ event: null })}>
      <Loaded query={query}>{(bytes) => <Payload title="Event" bytes={bytes} file={`${topic}-${id}`} />}</Loaded>
    </Dialog>
  );
}

export function Audit(): VNode {
  const topic = useSession().audit_topic ?? "";
  const [search, cursor, event] = [useParameter("search"), useParameter("cursor"), useParameter("event")];
  const [round, setRound] = useState(0);
  const refresh = (): void => {
    setParameters({ cursor: null });
    setRound(round + 1);
  };
  const selection = selectionOf(new URLSearchParams({ in: "value", search }));
  return (
    <Page title="Audit">
      <Card flush actions={<><Search label="Search events" /><span class="grow" /><Button icon="refresh" onClick={refresh}>Refresh</Button></>}>
        <div class="record-list audit-events">
          <Scan key={JSON.stringify([topic, search, cursor, round])} topic={topic} selection={selection} cursor={cursor || null} view={VIEW} />
        </div>
      </Card>
      {event && <EventDialog key={event} topic={topic} id={event} />}
    </Page>
  );
}
