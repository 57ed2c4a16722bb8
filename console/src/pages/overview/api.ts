// `GET /api/v1/overview`, which the overview and the brokers' pages poll.
import { get } from "../../core/api";
import type { Narrow, Sent } from "../../core/schema";

export const POLL_EVERY_MS = 2000;

export type BrokerMetrics = Narrow<Sent<"BrokerMetrics">, { uptime_ms: number; connections: number } & Record<Histogram, number[]>>;
export type Broker = Narrow<Sent<"BrokerOverview">, { metrics: BrokerMetrics | null }>;
export type Cluster = Narrow<Sent<"Overview">, { brokers: Broker[] }>;

export function loadCluster(signal: AbortSignal): Promise<Cluster> {
  return get<Cluster>("api/v1/overview", undefined, signal);
}

export type Counter = "produced_bytes" | "produced_records" | "fetched_bytes" | "fetched_records";
export type Histogram = "produce_latency" | "fetch_latency";

/** Rates per second, the requests in each latency bucket since the sample before, and the lag. */
export type Sample = Omit<Sent<"HistoryPoint">, "age_ms">;

export type Recorded = Narrow<Sent<"History">, { interval_ms: number; points: Narrow<Sent<"HistoryPoint">, { age_ms: number }>[] }>;

export function loadRecorded(signal: AbortSignal): Promise<Recorded> {
  return get<Recorded>("api/v1/overview/history", undefined, signal);
}
