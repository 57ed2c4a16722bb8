// The monthly cost estimate, from `GET /api/v1/overview/cost`.
import type { VNode } from "preact";
import { get } from "../../core/api";
import { compact, duration, sentence } from "../../core/format";
import { useQuery } from "../../core/query";
import type { Sent } from "../../core/schema";
import { Card, Notice } from "../../ui/layout";
import { type Column, Table } from "../../ui/table";

const POLL_EVERY_MS = 10_000;

type Item = Sent<"CostItem">;
type Estimate = Sent<"CostEstimate">;

const TITLES: Record<string, string> = {
  put: "Puts",
  get: "Gets",
  list: "Lists",
  delete: "Deletes",
  copy: "Copies",
  storage: "Stored records",
  cross_zone: "Between zones: clients and brokers",
  unknown_zone: "Between zones: clients that name no zone",
  replication: "Between zones: replication",
};

const dollars = new Intl.NumberFormat("en-US", { style: "currency", currency: "USD" });

const COLUMNS: Column<Item>[] = [
  { title: "Item", kind: "wide", cell: ({ item }) => TITLES[item] ?? item },
  { title: "Basis", cell: ({ basis }) => basis },
  { title: "Quantity", kind: "number", cell: ({ quantity }) => compact(Number(quantity.toFixed(3))) },
  { title: "Unit", cell: ({ unit }) => unit },
  { title: "Price", kind: "number", cell: ({ price }) => (price === null ? "varies" : `$${price}`) },
  { title: "Cost", kind: "number", cell: ({ monthly_dollars }) => dollars.format(monthly_dollars) },
];

/** Renders nothing for a cluster that has neither an object store nor several zones. */
export function Cost(): VNode | null {
  const { data, error } = useQuery((signal) => get<Estimate>("api/v1/overview/cost", undefined, signal), [], { everyMs: POLL_EVERY_MS });
  if (!data?.items.length) return null;
  const warnings = error ? [...data.warnings, `the last refresh failed: ${error.message}`] : data.warnings;
  const total = <span><b>{dollars.format(data.monthly_dollars)}</b> <small>in 30 days, at the rates of the last {duration(data.window_ms)}</small></span>;
  return (
    <Card title="Monthly cost" actions={data.window_ms > 0 ? total : <small>no rates yet</small>} flush>
      {warnings.length > 0 && (
        <div class="card-body"><Notice tone="warning" title="The estimate is incomplete">{warnings.map(sentence).join(" ")}</Notice></div>
      )}
      {data.limited_clients.length > 0 && (
        <div class="card-body"><Notice tone="warning" title="The put budget limits a client">{data.limited_clients.map(sentence).join(" ")}</Notice></div>
      )}
      <Table label="Monthly cost" columns={COLUMNS} rows={data.items} rowKey={({ item }) => item} />
    </Card>
  );
}
