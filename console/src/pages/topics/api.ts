// The API's responses about topics, and the calls that several views share.
import { call, get, path } from "../../core/api";
import type { Int } from "../../core/json";
import { type Query, useQuery } from "../../core/query";
import type { Narrow, Sent } from "../../core/schema";

export const STORAGE_CLASS = "klamm.storage.class";
export const REFRESH_MS = 5000;

export type ListedTopic = Narrow<Sent<"ListedTopic">, { details: Sent<"TopicDetails"> }>;
export type Partition = Sent<"Partition">;
export type Topic = Sent<"Topic">;
export type Stored = Sent<"StoredPartition">;
export type Config = Sent<"TopicConfig">;

/** Changes only the keys that are named; null takes one back to its default. */
export async function configure(topic: string, configs: Record<string, string | null>): Promise<void> {
  await call("PATCH", path`api/v1/topics/${topic}`, { body: { configs } });
}

export function useStorageClasses(): Query<string[]> {
  return useQuery((signal) => get<string[]>("api/v1/storage/classes", {}, signal), []);
}

/** The broker generates `__consumer_offsets` from the groups' state. It has no store, and its offsets do not count records. */
export function isGenerated(topic: string): boolean {
  return topic === "__consumer_offsets";
}

/** Null if one of the values is. */
export function sum(values: (Int | null)[]): bigint | null {
  return values.reduce<bigint | null>((total, value) => (total === null || value === null ? null : total + BigInt(value)), 0n);
}

/** The offsets between the first and the end; null without a leader. */
export function recordsOf({ first, end }: Partition): bigint | null {
  return first === null || end === null ? null : BigInt(end) - BigInt(first);
}
