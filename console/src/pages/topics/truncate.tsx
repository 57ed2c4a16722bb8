// The dialogs that delete records. Each opens with a dry run, which checks the rights and the topic's policy, and deletes only what it showed.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { call, get, path } from "../../core/api";
import { count, plural } from "../../core/format";
import { type Query, useQuery } from "../../core/query";
import type { Schema, Sent } from "../../core/schema";
import { FormDialog } from "../../ui/dialog";
import { Input } from "../../ui/fields";
import { Notice } from "../../ui/layout";
import { Loaded } from "../../ui/states";
import { Text } from "../../ui/text";
import { toast } from "../../ui/toast";
import type { GroupList } from "../groups/api";

const GROUPS_NAMED_MAX = 3;

/** The offsets of a partition from `first` up to, but not including, `before`. */
type Range = Sent<"TruncatedPartition">;

interface Props {
  topic: string;
  onChange: () => void;
  onClose: () => void;
}

function total(ranges: Range[]): bigint {
  return ranges.reduce((sum, { first, before }) => sum + BigInt(before) - BigInt(first), 0n);
}

async function truncate(topic: string, body: Schema<"Truncation">, signal?: AbortSignal): Promise<Range[]> {
  return (await call<Sent<"Truncated">>("POST", path`api/v1/topics/${topic}/truncate`, { body, signal })).partitions;
}

/** All records of one partition or of the whole topic, as of the dialog's opening. */
function usePreview(topic: string, partition?: number): Query<Range[]> {
  return useQuery((signal) => truncate(topic, partition === undefined ? { all: true } : { partitions: [{ partition }] }, signal), [topic, partition]);
}

async function execute({ topic, onChange }: Props, ranges: Range[]): Promise<void> {
  try {
    const deleted = await truncate(topic, { partitions: ranges.map(({ partition, before }) => ({ partition, before })), execute: true });
    toast(`Deleted ${plural(total(deleted), "record")}.`);
  } finally {
    onChange();
  }
}

/** The groups that are furthest behind in the topic. The list is a courtesy, so it is left out if it can't be loaded. */
function Unread({ topic }: { topic: string }): VNode | null {
  const parameters = { topic, details: true, sort: "lag", limit: GROUPS_NAMED_MAX + 1 };
  const behind = useQuery((signal) => get<GroupList>("api/v1/groups", parameters, signal), [topic]).data?.groups.filter(({ lag }) => lag) ?? [];
  if (behind.length === 0) return null;
  return (
    <p>
      Groups that are behind in this topic:{" "}
      {behind.slice(0, GROUPS_NAMED_MAX).map(({ name, lag }, index) => <span key={name}>{index > 0 && ", "}<b><Text value={name} /></b> by {count(lag)}</span>)}
      {behind.length > GROUPS_NAMED_MAX && ", and more"}. A group loses the deleted records that it has not read. Its consumers then
      follow their <code>auto.offset.reset</code>, and <code>latest</code> also skips the records that remain.
    </p>
  );
}

export function EmptyTopic(props: Props): VNode {
  const { topic, onClose } = props;
  const preview = usePreview(topic);
  const ranges = preview.data?.filter(({ first, before }) => before > first) ?? [];
  const isPossible = ranges.length > 0;
  return (
    <FormDialog title={`Empty ${topic}`} action="Empty" confirm={isPossible ? topic : undefined} disabled={!isPossible} onSubmit={() => execute(props, ranges)} onClose={onClose}>
      <Loaded query={preview}>
        {() =>
          isPossible ? (
            <>
              <Notice tone="warning">This deletes {plural(total(ranges), "record")} in {plural(ranges.length, "partition")}. It can't be undone.</Notice>
              <p>The topic keeps its configuration and the records that arrive from now on. Offsets do not restart at 0.</p>
              <Unread topic={topic} />
            </>
          ) : (
            <Notice>The topic has no records.</Notice>
          )
        }
      </Loaded>
    </FormDialog>
  );
}

export function DeleteRecords(props: Props & { partition: number }): VNode {
  const { topic, partition, onClose } = props;
  const preview = usePreview(topic, partition);
  const [text, setText] = useState("");
  const [all] = preview.data ?? [];
  const before = /^\d+$/.test(text.trim()) ? BigInt(text.trim()) : undefined;
  const ranges = all && before !== undefined && before > all.first && before <= all.before ? [{ ...all, before }] : [];
  const hasRecords = all !== undefined && all.before > all.first;
  const content = ({ first, before: end }: Range): VNode => (
    <>
      <Input label="Delete before offset" hint={`The partition has the offsets ${first} to ${BigInt(end) - 1n}. ${end} deletes all of them.`} value={text} onChange={setText} />
      {ranges.map((range) => (
        <Notice key={range.partition} tone="warning">
          This deletes {plural(total([range]), "record")}, at the offsets {String(first)} to {String(range.before - 1n)}. It can't be undone.
        </Notice>
      ))}
      {ranges.length === 0 && text.trim() !== "" && <Notice tone="bad">The offset must be a whole number from {String(BigInt(first) + 1n)} to {String(end)}.</Notice>}
      <Unread topic={topic} />
    </>
  );
  return (
    <FormDialog
      title={`Delete records of ${topic}, partition ${partition}`}
      action="Delete records"
      confirm={hasRecords ? topic : undefined}
      disabled={ranges.length === 0}
      onSubmit={() => execute(props, ranges)}
      onClose={onClose}
    >
      <Loaded query={preview}>{() => (hasRecords ? content(all) : <Notice>The partition has no records.</Notice>)}</Loaded>
    </FormDialog>
  );
}
