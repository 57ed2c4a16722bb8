// The first page: how the whole cluster is doing.
import "./overview.css";
import type { VNode } from "preact";
import { bytes, compact, count, plural } from "../../core/format";
import { useQuery } from "../../core/query";
import { useSession } from "../../core/session";
import { Card, Page, Stats } from "../../ui/layout";
import { Loaded } from "../../ui/states";
import { BrokerTable } from "../brokers/table";
import { POLL_EVERY_MS, loadCluster } from "./api";
import { Lag, Latency, Throughput } from "./charts";
import { FirstRecord } from "./first-record";
import { HealthBadge, Reasons } from "./health";
import { type History, extend } from "./history";
import { Storage, storedBytes } from "./storage";

/** It outlives the page, so that a short look at another one keeps the charts. Each user sees other numbers. */
let kept: { user: string | null; history: History } | undefined;

async function sample(user: string | null, signal: AbortSignal): Promise<History> {
  const cluster = await loadCluster(signal);
  kept = { user, history: extend(kept?.user === user ? kept.history : undefined, cluster, Date.now()) };
  return kept.history;
}

function Numbers({ history: { cluster, points } }: { history: History }): VNode {
  const rate = (direction: "produced" | "fetched"): [string, string] => {
    const [size, records] = [points.at(-1)?.[`${direction}_bytes`], points.at(-1)?.[`${direction}_records`]];
    return size == null || records == null ? ["–", "measuring…"] : [`${bytes(size)}/s`, `${compact(records)} records/s`];
  };
  const ready = cluster.brokers.filter(({ state }) => state === "ready").length;
  const connections = cluster.brokers.reduce((total, { metrics }) => total + (metrics?.connections ?? 0), 0);
  return (
    <Stats
      stats={[
        ["Brokers ready", `${ready} of ${cluster.brokers.length}`, plural(connections, "connection")],
        ["Topics", count(cluster.topics), plural(cluster.partitions, "partition")],
        ["Groups", count(cluster.groups), `${compact(cluster.lag)} ${Number(cluster.lag) === 1 ? "record" : "records"} behind`],
        ["Produced", ...rate("produced")],
        ["Fetched", ...rate("fetched")],
        ["Stored", bytes(storedBytes(cluster)), `${compact(cluster.records)} ${Number(cluster.records) === 1 ? "record" : "records"}`],
      ]}
    />
  );
}

export function Overview(): VNode {
  const { user } = useSession();
  const query = useQuery((signal) => sample(user, signal), [user], { everyMs: POLL_EVERY_MS });
  const latest = query.data?.cluster;
  return (
    <Page
      title="Overview"
      badges={latest && <HealthBadge cluster={latest} isStale={query.error !== undefined} />}
      actions={latest?.cluster_id && <small>Cluster <span class="mono">{latest.cluster_id}</span></small>}
    >
      <Loaded query={query}>
        {(history) => (
          <>
            <Reasons cluster={history.cluster} />
            {Number(history.cluster.records) === 0 && !history.cluster.partial && <FirstRecord cluster={history.cluster} />}
            <Numbers history={history} />
            <div class="overview-grid">
              <Throughput history={history} />
              <Latency history={history} />
              <Lag history={history} />
              <Storage cluster={history.cluster} />
            </div>
            <Card title="Brokers" flush><BrokerTable cluster={history.cluster} /></Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}
