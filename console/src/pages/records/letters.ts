// Recognises dead letters, to decide where a redrive is offered. The broker decides what can return.
import { get, path } from "../../core/api";
import { useQuery } from "../../core/query";
import { headersOf } from "./bytes";
import type { RecordDetails, RecordPreview, StoredRecord } from "./types";

/** Those of share groups, Kafka Connect, Kafka Streams and Spring. */
const HEADER_PREFIXES = ["__dlq.errors.", "__connect.errors.", "__streams.errors.", "kafka_dlt-", "kafka_original-"];
const TOPIC_PATTERN = /dlq|dlt(?![a-z])|dead[._-]?letter/i;

export function isLetter(record: StoredRecord): boolean {
  return TOPIC_PATTERN.test(record.topic) || headersOf(record).some(([name]) => HEADER_PREFIXES.some((prefix) => name.startsWith(prefix)));
}

/** Judges by the topic's name, or else by its newest record. A preview only counts the headers, so that record is read in full. */
export function useHasLetters(topic: string, newest: RecordPreview | undefined): boolean {
  const load = async (signal: AbortSignal): Promise<boolean> => {
    if (TOPIC_PATTERN.test(topic)) return true;
    if (!newest?.headers) return false;
    const target = path`api/v1/topics/${topic}/partitions/${newest.partition}/offsets/${newest.offset}`;
    return isLetter((await get<RecordDetails>(target, {}, signal)).record);
  };
  return useQuery(load, [topic, newest?.partition, newest?.offset], { keepPrevious: true }).data ?? false;
}
