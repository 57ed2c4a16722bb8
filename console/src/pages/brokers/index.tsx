// The brokers: their list with the configuration of all, and each one with its own.
import type { VNode } from "preact";
import { bytes, count, duration, plural, sentence } from "../../core/format";
import { type Query, useQuery } from "../../core/query";
import { href } from "../../core/router";
import { Card, Notice, Page, Stats } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { Text } from "../../ui/text";
import { type Broker, type Cluster, POLL_EVERY_MS, loadCluster } from "../overview/api";
import { Check } from "./check";
import { Configuration } from "./configuration";
import { BrokerBadges, BrokerTable, STATES } from "./table";

function Details({ broker: { id, address, rack, partitions, state, reasons, metrics } }: { broker: Broker }): VNode {
  const [title, tone] = STATES[state];
  return (
    <>
      <p class="muted">
        <span class="mono"><Text value={address} /></span>
        {rack !== null && <> · rack <Text value={rack} /></>}
        {metrics && <> · Klamm <Text value={metrics.version} /></>}
      </p>
      {reasons.length > 0 && (
        <Notice tone={tone} title={title}>
          <ul>{reasons.map((reason) => <li key={reason}><Text value={sentence(reason)} /></li>)}</ul>
        </Notice>
      )}
      {metrics && (
        <Stats
          stats={[
            ["Partitions led", count(partitions)],
            ["Connections", count(metrics.connections)],
            ["Uptime", duration(metrics.uptime_ms)],
            ["Produced", bytes(metrics.produced_bytes), plural(metrics.produced_records, "record")],
            ["Fetched", bytes(metrics.fetched_bytes), plural(metrics.fetched_records, "record")],
            ["Free on disk", bytes(metrics.disk?.free_bytes), metrics.disk && `of ${bytes(metrics.disk.size_bytes)}`],
          ]}
        />
      )}
      {state !== "gone" && <Configuration broker={id} />}
    </>
  );
}

function One({ id, query }: { id: string; query: Query<Cluster> }): VNode {
  const cluster = query.data;
  const broker = cluster?.brokers.find((each) => String(each.id) === id);
  const badges = cluster && broker && <BrokerBadges broker={broker} cluster={cluster} />;
  return (
    <Page title={`Broker ${id}`} parent={["Brokers", href(["brokers"])]} badges={badges}>
      <Loaded query={query}>{() => (broker ? <Details broker={broker} /> : <Card><Empty title="The cluster has no such broker." /></Card>)}</Loaded>
    </Page>
  );
}

/** `segments` are those of the URL behind the section's name. */
export function Brokers({ segments: [id] }: { segments: string[] }): VNode {
  const query = useQuery(loadCluster, [], { everyMs: POLL_EVERY_MS });
  if (id !== undefined) return <One id={id} query={query} />;
  return (
    <Page title="Brokers">
      <Loaded query={query}>{(cluster) => <Card flush><BrokerTable cluster={cluster} /></Card>}</Loaded>
      <Check />
      <Configuration broker={null} />
    </Page>
  );
}
