// A topic's Iceberg table: the state of its export, and a snippet for each reader.
import type { VNode } from "preact";
import { ApiError, get, path } from "../../core/api";
import { bytes, count, plural, sentence, time } from "../../core/format";
import type { Int } from "../../core/json";
import { useQuery } from "../../core/query";
import { href, setParameters, useParameter } from "../../core/router";
import type { Sent } from "../../core/schema";
import { Segments } from "../../ui/button";
import { Badge, Card, Notice, Stats, type Tone } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { type Column, Table } from "../../ui/table";
import { Code, Text, visible } from "../../ui/text";
import { REFRESH_MS } from "./api";

const MODE = "klamm.iceberg.mode";
const TONES: Record<string, Tone | undefined> = { running: "good", starting: "info", unassigned: "warning", paused: "warning", failing: "bad" };

type Gap = Sent<"ExportGap">;
type TableStatus = Sent<"TableDetails">;

const GAP_COLUMNS: Column<Gap>[] = [
  { title: "Partition", cell: ({ partition }) => String(partition) },
  { title: "First missing offset", kind: "number", cell: ({ from }) => String(from) },
  { title: "Last missing offset", kind: "number", cell: ({ to }) => String(BigInt(to) - 1n) },
];

function Status({ table }: { table: TableStatus }): VNode {
  const tone = TONES[table.state];
  // The broker reports zeros until it has opened the table.
  const known = (value: Int): Int | null => (table.location === null || ["unassigned", "starting"].includes(table.state) ? null : value);
  return (
    <Card title="Iceberg table" actions={<><Badge>{table.mode}</Badge><Badge tone={tone}>{table.state}</Badge></>}>
      <div class="stack topic-stats">
        {table.message && <Notice tone={table.state === "failing" ? "bad" : "warning"}>{visible(sentence(table.message))}</Notice>}
        {table.warnings.map(({ message, count, partition, offset }) => (
          <Notice key={message} tone="warning">
            {visible(sentence(message))}
            {partition !== null && ` Count: ${count}, first at offset ${offset} of partition ${partition}.`}
          </Notice>
        ))}
        <Stats
          stats={[
            ["Lag", count(table.lag)],
            ["Rows", count(known(table.rows))],
            ["Error rows", count(known(table.error_rows))],
            ["Data files", count(known(table.data_files))],
            ["Delete files", count(known(table.delete_files))],
            ["Table size", bytes(known(table.bytes))],
          ]}
        />
        {table.last_commit_ms !== null && <p class="muted">Last commit: {time(table.last_commit_ms)}</p>}
        {table.location && <Code label="Location" text={table.location} />}
      </div>
    </Card>
  );
}

function Gaps({ table: { gap_offsets, gaps } }: { table: TableStatus }): VNode {
  return (
    <Card title="Latest gaps" flush>
      <Notice tone="warning">The table lacks {plural(gap_offsets, "offset")} that the topic deleted before the export.</Notice>
      <Table label="Gaps" columns={GAP_COLUMNS} rows={gaps} rowKey={({ partition, from }) => `${partition}:${from}`} empty={null} />
    </Card>
  );
}

function Snippets({ table: { snippets, catalog_url } }: { table: TableStatus }): VNode | null {
  const chosen = useParameter("reader");
  const shown = snippets.find(({ reader }) => reader === chosen) ?? snippets[0];
  if (!shown) return null;
  const options = snippets.map(({ reader }): [string, string] => [reader, reader]);
  return (
    <Card title="Read the table" actions={<Segments label="Reader" value={shown.reader} options={options} onChange={(reader) => setParameters({ reader })} />}>
      <div class="stack">
        <Code label="Snippet" text={shown.text} />
        <p class="muted">Other readers can use the REST catalog at <Text value={catalog_url} />.</p>
      </div>
    </Card>
  );
}

function NoTable({ topic }: { topic: string }): VNode {
  return (
    <Card>
      <Empty icon="topics" title="No Iceberg table">
        <p>Klamm can keep a copy of this topic as an Apache Iceberg table, which DuckDB, pyiceberg, Spark and Trino read.</p>
        <p>
          Set <a href={href(["topics", topic, "configuration"], { search: MODE })}>{MODE}</a> to <code>append</code> for a row for each record, or
          to <code>upsert</code> for the latest row of each key.
        </p>
      </Empty>
    </Card>
  );
}

export function Iceberg({ topic }: { topic: string }): VNode {
  const query = useQuery((signal) => get<TableStatus>(path`api/v1/iceberg/tables/${topic}`, {}, signal), [topic], { everyMs: REFRESH_MS });
  // A broker without the feature also responds with 404.
  if (query.error instanceof ApiError && query.error.status === 404) return <NoTable topic={topic} />;
  return (
    <Loaded query={query}>
      {(table) => (
        <>
          <Status table={table} />
          {table.gaps.length > 0 && <Gaps table={table} />}
          <Snippets table={table} />
        </>
      )}
    </Loaded>
  );
}
