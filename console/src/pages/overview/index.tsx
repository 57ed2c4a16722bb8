// The first page: how the whole cluster is doing.
import "./overview.css";
import type { VNode } from "preact";
import { bytes, compact, count, plural } from "../../core/format";
import { useQuery } from "../../core/query";
import { setParameters, useParameter } from "../../core/router";
import { useSession } from "../../core/session";
import { Segments } from "../../ui/button";
import { Card, Page, Stats } from "../../ui/layout";
import { Loaded } from "../../ui/states";
import { BrokerTable } from "../brokers/table";
import { POLL_EVERY_MS, loadCluster, loadRecorded } from "./api";
import { Lag, Latency, Throughput } from "./charts";
import { Cost } from "./cost";
import { FirstRecord } from "./first-record";
import { HealthBadge, Reasons } from "./health";
import { type History, begin, extend, isCurrent, sinceFirst } from "./history";
import { Storage, storedBytes } from "./storage";

const RANGES: [string, string][] = [["5", "5 min"], ["15", "15 min"], ["", "All"]];

/** It outlives the page, so that a short look at another one keeps the charts. Each user sees other numbers. */
let kept: { user: string | null; history: History } | undefined;

async function sample(user: string | null, signal: AbortSignal): Promise<History> {
  const cluster = await loadCluster(signal);
  const before = kept?.user === user ? kept.history : undefined;
  const earlier = before?.points ?? [];
  if (isCurrent(before, Date.now())) {
    kept = { user, history: extend(before, cluster, Date.now()) };
  } else {
    // Behind a load balancer, a broker of an older release may respond. The charts then begin empty.
    const recorded = await loadRecorded(signal).catch(() => undefined);
    signal.throwIfAborted();
    kept = { user, history: begin(earlier, recorded, cluster, Date.now()) };
  }
  return kept.history;
}

function Charts({ history }: { history: History }): VNode {
  const wanted = useParameter("minutes");
  const minutes = RANGES.find(([each]) => each === wanted)?.[0] ?? "";
  const shown = minutes ? { ...history, points: history.points.filter(({ at }) => history.at - at <= Number(minutes) * 60_000) } : history;
  return (
    <>
      <div class="row end">
        {history.restricted && <small>Earlier throughput is shown only to users who may describe all topics, and earlier lag also needs all groups.</small>}
        <Segments label="Time range" value={minutes} options={RANGES} onChange={(chosen) => setParameters({ minutes: chosen })} />
      </div>
      <div class="overview-grid">
        <Throughput history={sinceFirst(shown, "produced_bytes")} />
        <Latency history={shown} />
        <Lag history={sinceFirst(shown, "lag")} />
        <Storage cluster={history.cluster} />
      </div>
    </>
  );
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
            <Charts history={history} />
            <Card title="Brokers" flush><BrokerTable cluster={history.cluster} /></Card>
            <Cost />
          </>
        )}
      </Loaded>
    </Page>
  );
}
