// Rates and quantiles from successive samples. Pure and bounded. What is not known is null, which a chart shows as a gap.
import type { BrokerMetrics, Cluster } from "./api";

/** Five minutes of samples. */
const POINTS_MAX = 150;
/** After a longer pause, as on another page, the lines begin anew. */
const PAUSE_MAX_MS = 30_000;
/** Quantiles are over so many samples, since one may have few requests. */
const QUANTILE_SAMPLES = 5;

export type Counter = "produced_bytes" | "produced_records" | "fetched_bytes" | "fetched_records";
export type Histogram = "produce_latency" | "fetch_latency";

/** Rates per second, and the requests since the sample before. */
export type Point = Record<Counter, number | null> & Record<Histogram, number[]> & { at: number; lag: number | null };

export interface History {
  cluster: Cluster;
  points: Point[];
}

/** Each broker's metrics before and now, if it has both. One that restarted has none to compare. */
function pairs(before: Cluster | undefined, now: Cluster): [BrokerMetrics, BrokerMetrics][] {
  const earlier = new Map(before?.brokers.map(({ id, metrics }) => [id, metrics]));
  return now.brokers.flatMap(({ id, metrics }): [BrokerMetrics, BrokerMetrics][] => {
    const old = earlier.get(id);
    return old && metrics && metrics.uptime_ms > old.uptime_ms ? [[old, metrics]] : [];
  });
}

function sum(histograms: number[][]): number[] {
  return histograms.reduce((total, each) => each.map((value, index) => value + (total[index] ?? 0)), []);
}

function point(before: Cluster | undefined, now: Cluster, at: number): Point {
  const both = pairs(before, now);
  const rate = (name: Counter): number | null => {
    const rates = both.map(([old, metrics]) => (Number(BigInt(metrics[name]) - BigInt(old[name])) * 1000) / (metrics.uptime_ms - old.uptime_ms));
    // A counter falls when a topic is deleted.
    return rates.length === 0 || rates.some((each) => each < 0) ? null : rates.reduce((total, each) => total + each);
  };
  const requests = (name: Histogram): number[] =>
    sum(both.map(([old, metrics]) => metrics[name].map((value, index) => Math.max(0, value - (old[name][index] ?? 0)))));
  return {
    at,
    lag: now.partial ? null : Number(now.lag),
    produced_bytes: rate("produced_bytes"),
    produced_records: rate("produced_records"),
    fetched_bytes: rate("fetched_bytes"),
    fetched_records: rate("fetched_records"),
    produce_latency: requests("produce_latency"),
    fetch_latency: requests("fetch_latency"),
  };
}

export function extend(history: History | undefined, cluster: Cluster, at: number): History {
  const pause = at - (history?.points.at(-1)?.at ?? 0);
  const kept = pause > 0 && pause <= PAUSE_MAX_MS ? history : undefined;
  return { cluster, points: [...(kept?.points ?? []), point(kept?.cluster, cluster, at)].slice(-POINTS_MAX) };
}

/** In milliseconds, interpolated within its bucket. Requests beyond the last bound count as that bound. */
function quantile(counts: number[], boundsS: number[], share: number): number | null {
  let rank = share * counts.reduce((total, each) => total + each, 0);
  for (const [index, size] of counts.entries()) {
    const lower = boundsS[index - 1] ?? 0;
    if (size > 0 && rank <= size) return 1000 * (lower + (((boundsS[index] ?? lower) - lower) * rank) / size);
    rank -= size;
  }
  return null;
}

/** A latency quantile at each point. */
export function quantiles({ cluster, points }: History, name: Histogram, share: number): (number | null)[] {
  return points.map((_, index) => {
    const recent = points.slice(Math.max(0, index + 1 - QUANTILE_SAMPLES), index + 1);
    return quantile(sum(recent.map((each) => each[name]).filter((counts) => counts.length > 0)), cluster.latency_bounds_s, share);
  });
}
