// What the pages derive from a group. Pure.
import type { Int } from "../../core/json";
import type { Group, Member, Offset } from "./api";

/** The chart has a line for so many topics; with more, one line for all. */
const SERIES_MAX = 6;
/** Half an hour of polling. */
const SAMPLES_MAX = 900;

export interface PartitionRow {
  topic: string;
  partition: number;
  /** Null if the group has not committed in the partition. The broker then counts all its records as lag. */
  committed: Int | null;
  end: Int | null;
  lag: Int | null;
  /** In a share group, several. */
  members: Member[];
}

/** The lag of each topic at a time. */
export interface Sample {
  ms: number;
  lags: Map<string, number>;
}

function split(assigned: string): { topic: string; partition: number } {
  const at = assigned.lastIndexOf("[");
  return { topic: assigned.slice(0, at), partition: Number(assigned.slice(at + 1, -1)) };
}

function byTopic<T extends { topic: string }>(rows: T[]): [string, T[]][] {
  const all = new Map<string, T[]>(rows.map(({ topic }) => [topic, []]));
  for (const row of rows) all.get(row.topic)?.push(row);
  return [...all];
}

/** The partitions in which a group has an offset or a member. */
export function partitionRows({ offsets, members }: Group): PartitionRow[] {
  const rowOf = (offset: Offset): PartitionRow => ({ ...offset, committed: offset.committed < 0 ? null : offset.committed, members: [] });
  const rows = new Map(offsets.map((offset) => [`${offset.topic}[${offset.partition}]`, rowOf(offset)]));
  for (const member of members) {
    for (const assigned of member.partitions) {
      const row = rows.get(assigned) ?? { ...split(assigned), committed: null, end: null, lag: null, members: [] };
      row.members.push(member);
      rows.set(assigned, row);
    }
  }
  return [...rows.values()].sort((a, b) => (a.topic === b.topic ? a.partition - b.partition : a.topic < b.topic ? -1 : 1));
}

/** A member's partitions by topic. */
export function assignments(member: Member): [string, number[]][] {
  return byTopic(member.partitions.map(split)).map(([topic, all]) => [topic, all.map(({ partition }) => partition).sort((a, b) => a - b)]);
}

export function topicsOf({ offsets }: Group): string[] {
  return [...new Set(offsets.map(({ topic }) => topic))];
}

/** The topics in which the group has an offset to delete. */
export function committedTopics(group: Group): string[] {
  return topicsOf({ ...group, offsets: group.offsets.filter(({ committed }) => committed >= 0) });
}

/** Null if no lag is known. */
export function totalLag(rows: { lag: Int | null }[]): bigint | null {
  return rows.reduce<bigint | null>((sum, { lag }) => (lag === null ? sum : (sum ?? 0n) + BigInt(lag)), null);
}

export function withSample(samples: Sample[], { offsets }: Group, ms: number): Sample[] {
  const topics = byTopic(offsets);
  const lines = topics.length > SERIES_MAX ? [["All topics", offsets] as const] : topics;
  const lags = new Map(lines.map(([name, rows]) => [name, Number(totalLag(rows) ?? 0)]));
  // The chart needs ascending times, also after the clock was set back.
  return [...samples.filter((sample) => sample.ms < ms).slice(1 - SAMPLES_MAX), { ms, lags }];
}

/** A line for each topic of the last sample. */
export function lagSeries(samples: Sample[]): { name: string; values: (number | null)[] }[] {
  return [...(samples.at(-1)?.lags.keys() ?? [])].map((name) => ({ name, values: samples.map(({ lags }) => lags.get(name) ?? null) }));
}
