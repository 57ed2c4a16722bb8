// The messages and the calls of `/api/v1/mirrors`.
import { ApiError, call, get, path } from "../../core/api";
import type { Int } from "../../core/json";

/** The broker gives the controller two minutes for a call that waits for the source. */
const CHANGE_TIMEOUT_MS = 150_000;

export type Part = "groups" | "acls" | "quotas" | "schemas";

/** No response has these. `key`, `password` and the registry's URL are secrets. */
export interface Settings {
  source: {
    bootstrap: string[];
    tls: { ca?: string; certificate?: string; key?: string } | null;
    sasl: { mechanism: string; user: string; password: string } | null;
  };
  topics: string[];
  exclude_topics: string[];
  skip: Part[];
  registry: { url: string; ca?: string } | null;
  throttle: Int | null;
  sync_interval_ms: Int | null;
}

export interface PlannedTopic {
  name: string;
  partitions: number;
  offsets: Int | null;
}

export interface Plan {
  source_cluster_id: string;
  topics: PlannedTopic[];
  groups: Int;
  acls: Int;
  quotas: Int;
  schemas: Int;
  warnings: string[];
}

export interface MirrorTopic {
  name: string;
  state: "mirroring" | "failed" | "promoting" | "promoted";
  partitions: number;
  lag: Int | null;
  brokers: number[];
  error: string | null;
}

export interface Mirror {
  name: string;
  state: "running" | "stopped" | "promoted";
  source: string[];
  source_cluster_id: string;
  security_protocol: string;
  include_topics: string[];
  exclude_topics: string[];
  skip: Part[];
  throttle: Int | null;
  lag: Int | null;
  bytes_per_second: Int;
  seconds_left: Int | null;
  synced_at_ms: Int | null;
  error: string | null;
  warnings: string[];
  topics: MirrorTopic[];
  missing_topics: string[];
}

export interface Difference {
  topic: string;
  partition: number;
  reason: string;
}

export interface Discrepancy {
  name: string;
  reason: string;
}

export interface Verification {
  is_running: boolean;
  started_at_ms: Int;
  partitions: Int;
  compared_partitions: Int;
  records: Int;
  bytes: Int;
  lag: Int;
  differences: Difference[];
  discrepancies: Discrepancy[];
  warnings: string[];
}

export interface Gap {
  topic: string;
  partition: number;
  from: Int;
  source_end: Int | null;
}

export interface Promotion {
  promoted: string[];
  obstacles: string[];
  discrepancies: Discrepancy[];
  missing: Gap[];
  warnings: string[];
}

export async function listMirrors(signal?: AbortSignal): Promise<Mirror[]> {
  return (await get<{ mirrors: Mirror[] }>("api/v1/mirrors", {}, signal)).mirrors;
}

export function start(name: string, settings: Settings, dry_run: boolean): Promise<Plan> {
  return call<Plan>("PUT", path`api/v1/mirrors/${name}`, { query: { dry_run }, body: settings, timeoutMs: CHANGE_TIMEOUT_MS });
}

/** Returns the topics that stay read-only. Without any, the mirror is gone. */
export async function stop(name: string): Promise<string[]> {
  const stopped = await call<{ read_only_topics: string[] }>("DELETE", path`api/v1/mirrors/${name}`, { timeoutMs: CHANGE_TIMEOUT_MS });
  return stopped.read_only_topics;
}

/** No patterns mean all topics. */
export function verify(name: string, topics: string[]): Promise<Verification> {
  return call<Verification>("POST", path`api/v1/mirrors/${name}/verification`, { body: { topics }, timeoutMs: CHANGE_TIMEOUT_MS });
}

/** Null if the controller knows of none. */
export async function lastVerification(name: string, signal: AbortSignal): Promise<Verification | null> {
  try {
    return await get<Verification>(path`api/v1/mirrors/${name}/verification`, {}, signal);
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) return null;
    throw error;
  }
}

/** No patterns mean all topics, and the end of the mirror. */
export function promote(name: string, topics: string[], accept: string[], force: boolean): Promise<Promotion> {
  return call<Promotion>("POST", path`api/v1/mirrors/${name}/promotion`, { body: { topics, accept, force }, timeoutMs: CHANGE_TIMEOUT_MS });
}
