// The state of the materialized views, as `SHOW QUERIES` gives it.
import type { VNode } from "preact";
import { bytes, count, sentence } from "../../core/format";
import { useQuery } from "../../core/query";
import { href } from "../../core/router";
import { Badge, Card, type Tone } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { type Column, Table } from "../../ui/table";
import { Text, visible } from "../../ui/text";
import { type Cell, listing } from "./run";
import { preview } from "./statement";

const EVERY_MS = 2000;
const TONES: Record<string, Tone> = { running: "good", paused: "neutral", failing: "bad" };

type Counter = "lag" | "read" | "written" | "late" | "undecoded";
type Name = Counter | "name" | "state" | "state_bytes" | "watermark" | "error" | "last_undecoded";
type View = Record<Name, Cell>;

function integer(cell: Cell): bigint | null {
  return cell === null ? null : BigInt(cell);
}

/** With `isLoss`, any other number than 0 stands out. */
function counter(title: string, name: Counter, isLoss = false): Column<View> {
  const cell = (view: View): VNode | string => {
    const value = integer(view[name]);
    return isLoss && value ? <Badge tone="warning">{count(value)}</Badge> : count(value);
  };
  return { title, kind: "number", cell };
}

function NameCell({ view: { name, error, last_undecoded } }: { view: View }): VNode {
  return (
    <>
      <a href={href(["sql"], { statement: preview(name ?? "") })}><Text value={name} /></a>
      {error !== null && <p class="sql-failure">{visible(sentence(error))}</p>}
      {last_undecoded !== null && <p><small>Last undecoded: {visible(last_undecoded)}</small></p>}
    </>
  );
}

const COLUMNS: Column<View>[] = [
  { title: "View", kind: "wide", cell: (view) => <NameCell view={view} /> },
  { title: "State", cell: ({ state }) => <Badge tone={TONES[state ?? ""]}>{state}</Badge> },
  counter("Lag", "lag"),
  counter("Read", "read"),
  counter("Written", "written"),
  counter("Late", "late", true),
  counter("Undecoded", "undecoded", true),
  { title: "Memory", kind: "number", cell: ({ state_bytes }) => bytes(integer(state_bytes)) },
  { title: "Watermark", cell: ({ watermark }) => watermark ?? "–" },
];

export function Views(): VNode {
  const views = useQuery((signal) => listing<Name>("SHOW QUERIES", signal), [], { everyMs: EVERY_MS });
  const empty = (
    <Empty icon="sql" title="No materialized views">
      Only those that you may describe are listed. A view follows a topic, and keeps its result up to date:{" "}
      <code>CREATE MATERIALIZED VIEW sold AS SELECT item, count(*) FROM orders GROUP BY item</code>
    </Empty>
  );
  return (
    <Card flush>
      <Loaded query={views}>
        {(rows) => <Table label="Materialized views" columns={COLUMNS} rows={rows} rowKey={({ name }) => name ?? ""} empty={empty} />}
      </Loaded>
    </Card>
  );
}
