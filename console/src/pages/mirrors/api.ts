// The messages and the calls of `/api/v1/mirrors`.
import { ApiError, call, get, path } from "../../core/api";
import type { Schema, Sent } from "../../core/schema";

/** The broker gives the controller two minutes for a call that waits for the source. */
const CHANGE_TIMEOUT_MS = 150_000;

export type Part = Schema<"MirrorPart">;
export type Settings = Required<Schema<"MirrorSettings">>;
export type PlannedTopic = Sent<"MirrorPlannedTopic">;
export type Plan = Sent<"MirrorPlan">;
export type MirrorTopic = Sent<"MirrorTopic">;
export type Mirror = Sent<"Mirror">;
export type Difference = Sent<"MirrorDifference">;
export type Discrepancy = Sent<"MirrorDiscrepancy">;
export type Verification = Sent<"MirrorVerification">;
export type Gap = Sent<"MirrorGap">;
export type Promotion = Sent<"MirrorPromotion">;

export async function listMirrors(signal?: AbortSignal): Promise<Mirror[]> {
  return (await get<Sent<"MirrorList">>("api/v1/mirrors", {}, signal)).mirrors;
}

export function start(name: string, settings: Settings, dry_run: boolean): Promise<Plan> {
  return call<Plan>("PUT", path`api/v1/mirrors/${name}`, { query: { dry_run }, body: settings, timeoutMs: CHANGE_TIMEOUT_MS });
}

/** Returns the topics that stay read-only. Without any, the mirror is gone. */
export async function stop(name: string): Promise<string[]> {
  const stopped = await call<Sent<"MirrorStopped">>("DELETE", path`api/v1/mirrors/${name}`, { timeoutMs: CHANGE_TIMEOUT_MS });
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
  return call<Promotion>("POST", path`api/v1/mirrors/${name}/promotion`, { body: { topics, accept, force }, timeoutMs: CHANGE_TIMEOUT_MS }).catch((thrown: unknown) => {
    // The response to a refused promotion lists the obstacles.
    if (thrown instanceof ApiError && thrown.status === 422 && (thrown.body as Partial<Promotion> | undefined)?.obstacles) return thrown.body as Promotion;
    throw thrown;
  });
}
