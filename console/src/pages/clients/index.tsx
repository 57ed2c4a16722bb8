// The Kafka connections of all brokers, the busiest first. The broker searches, sums up and sorts them.
import type { VNode } from "preact";
import { get } from "../../core/api";
import { bytes, count, duration, perSecond, plural } from "../../core/format";
import { useQuery } from "../../core/query";
import { setParameters, useParameter } from "../../core/router";
import type { Sent } from "../../core/schema";
import { useSession } from "../../core/session";
import { Segments } from "../../ui/button";
import { Search } from "../../ui/fields";
import { Card, Notice, Page } from "../../ui/layout";
import { Messages } from "../../ui/messages";
import { Empty, Loaded } from "../../ui/states";
import { type Column, Table } from "../../ui/table";
import { Text } from "../../ui/text";
import { TopicLink } from "../groups/tabs";
import "./clients.css";

const REFRESH_MS = 5000;
const ROWS_MAX = 500;
const VIEWS: [string, string][] = [["", "By client"], ["connection", "By connection"]];
/** The broker only sorts downwards, and by rates, so the columns' titles don't sort. */
const SORTS: [string, string][] = [["", "Bytes"], ["requests", "Requests"], ["errors", "Errors"], ["throttled", "Throttling"], ["connections", "Connections"]];

type Row = Sent<"ClientConnection">;

function Topics({ verb, topics }: { verb: string; topics: string[] }): VNode | null {
  if (topics.length === 0) return null;
  return <div><span class="muted">{verb}</span> {topics.map((topic, index) => <span key={topic}>{index > 0 && ", "}<TopicLink topic={topic} /></span>)}</div>;
}

const name = (value: string | null, remark?: string | null): VNode => (
  <div class="client-name"><Text value={value} />{remark && <small><Text value={remark} /></small>}</div>
);
const figure = (text: string, remark?: string | null): VNode => <>{text}{remark && <small><Text value={remark} /></small>}</>;

function Origin({ row: { user, address, broker, connections } }: { row: Row }): VNode {
  return (
    <>
      {user === null ? <span class="absent">not logged in</span> : name(user.replace(/^User:/, ""))}
      <small>{address} at broker {broker}{Number(connections) === 0 && ", closed"}</small>
      {connections > 1 && <small>and {plural(Number(connections) - 1, "more connection")}</small>}
    </>
  );
}

const COLUMNS: Column<Row>[] = [
  { title: "Client", cell: (row) => name(row.client_id, `${row.software} ${row.software_version}`.trim()) },
  { title: "User and address", cell: (row) => <Origin row={row} /> },
  { title: "Topics", kind: "wide", cell: (row) => <><Topics verb="writes" topics={row.produces} /><Topics verb="reads" topics={row.fetches} /></> },
  { title: "Requests", kind: "number", cell: ({ rates }) => perSecond(rates.requests) },
  { title: "Bytes", kind: "number", cell: ({ rates }) => <><div>{bytes(rates.bytes_in)}/s in</div><div>{bytes(rates.bytes_out)}/s out</div></> },
  { title: "Errors", kind: "number", cell: (row) => figure(count(row.errors) + (row.rates.errors ? ` (${perSecond(row.rates.errors)})` : ""), row.last_error) },
  { title: "Throttled", kind: "number", cell: ({ rates }) => (rates.throttled_ms ? <b>{duration(rates.throttled_ms)}/s</b> : "no") },
];

function List({ list: { rows, total, missing_brokers }, isSearch }: { list: Sent<"ClientConnections">; isSearch: boolean }): VNode {
  // `total` counts connections, also where a row has several.
  const shown = rows.reduce((sum, row) => sum + Number(row.connections), 0);
  const empty = <Empty icon="clients" title={isSearch ? "No client matches" : "No clients"}>Requests by REST, gRPC and SQL are not listed.</Empty>;
  return (
    <>
      <Messages title="The connections of some brokers are missing" messages={missing_brokers} />
      {total > shown && <Notice>The list has {count(shown)} of {plural(total, "connection")}. Search, or choose another order, to see others.</Notice>}
      <Table label="Clients" columns={COLUMNS} rows={rows} rowKey={(row) => `${row.broker} ${row.listener} ${row.address}`} empty={empty} />
    </>
  );
}

export function Clients(): VNode {
  const [search, by, sort] = [useParameter("search"), useParameter("by"), useParameter("sort")];
  const parameters = { search: search || null, by_client: by !== "connection", sort: sort || null, limit: ROWS_MAX };
  const load = (signal: AbortSignal): Promise<Sent<"ClientConnections">> => get("api/v1/clients", parameters, signal);
  const list = useQuery(load, Object.values(parameters), { everyMs: REFRESH_MS, keepPrevious: true });
  const filters = (
    <>
      <Search label="Search clients" />
      <Segments label="Rows" value={by} options={VIEWS} onChange={(chosen) => setParameters({ by: chosen })} />
      <div class="row"><small>Sort by</small><Segments label="Sort by" value={sort} options={SORTS} onChange={(chosen) => setParameters({ sort: chosen })} /></div>
      {list.data && <small class="client-total">{plural(list.data.total, "connection")}</small>}
    </>
  );
  return (
    <Page title="Clients">
      {!useSession().may_describe_cluster && <Notice>You see your own connections, and those of your teams' members.</Notice>}
      <div class="clients"><Card flush actions={filters}><Loaded query={list}>{(data) => <List list={data} isSearch={search !== ""} />}</Loaded></Card></div>
    </Page>
  );
}
