// Resets offsets. It can be executed only with a preview of the present inputs; if the result differs from that, the difference is shown.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { call, path } from "../../core/api";
import { count, plural } from "../../core/format";
import { type Int, parseInteger } from "../../core/json";
import { useQuery } from "../../core/query";
import type { Sent } from "../../core/schema";
import { Button, Segments } from "../../ui/button";
import { Dialog, FormDialog } from "../../ui/dialog";
import { Input } from "../../ui/fields";
import { Notice } from "../../ui/layout";
import { Loaded } from "../../ui/states";
import { type Column, Table } from "../../ui/table";
import { toast } from "../../ui/toast";
import type { Group, Move } from "./api";
import { topicsOf } from "./model";

type Target = "earliest" | "latest" | "offset" | "time";
type Difference = Move & { previewed: Int | undefined };

const TARGETS: [Target, string][] = [["earliest", "Earliest"], ["latest", "Latest"], ["offset", "Offset"], ["time", "Time"]];

function effect({ current, new: next }: Move): string {
  if (current === null) return "First offset";
  const ahead = BigInt(next) - BigInt(current);
  return ahead === 0n ? "No change" : ahead > 0n ? `Skips ${count(ahead)}` : `Reads ${count(-ahead)} again`;
}

const PREVIEW: Column<Move>[] = [
  { title: "Partition", kind: "number", cell: ({ partition }) => partition },
  { title: "Current", kind: "number", cell: ({ current }) => count(current) },
  { title: "New", kind: "number", cell: (move) => <b>{count(move.new)}</b> },
  { title: "Effect", cell: effect },
];

const DIFFERENCES: Column<Difference>[] = [
  { title: "Partition", kind: "number", cell: ({ partition }) => partition },
  { title: "Before", kind: "number", cell: ({ current }) => count(current) },
  { title: "Previewed", kind: "number", cell: ({ previewed }) => count(previewed) },
  { title: "Set", kind: "number", cell: (move) => <b>{count(move.new)}</b> },
];

function Differences({ rows, onClose }: { rows: Difference[]; onClose: () => void }): VNode {
  return (
    <Dialog title="The offsets are reset" onClose={onClose}>
      <div class="stack">
        <Notice tone="warning" title="The result differs from the preview">The topic changed in between.</Notice>
        <div class="group-preview"><Table label="Differences" columns={DIFFERENCES} rows={rows} rowKey={({ partition }) => partition} /></div>
        <div class="row end"><Button kind="primary" onClick={onClose}>Done</Button></div>
      </div>
    </Dialog>
  );
}

interface Props {
  name: string;
  group: Group | undefined;
  topic?: string;
  partition?: number;
  onClose: () => void;
}

export function ResetDialog({ name, group, onClose, ...first }: Props): VNode {
  const topics = group ? topicsOf(group) : [];
  const members = group?.members.length ?? 0;
  const [topic, setTopic] = useState(first.topic ?? topics[0] ?? "");
  const [partition, setPartition] = useState(String(first.partition ?? ""));
  const [target, setTarget] = useState<Target>("earliest");
  const [offset, setOffset] = useState("");
  const [time, setTime] = useState("");
  const [differences, setDifferences] = useState<Difference[]>();

  const request = async (execute: boolean, signal?: AbortSignal): Promise<Move[]> => {
    const to = target === "offset" ? { offset: parseInteger(offset, "Offset") } : target === "time" ? { time: new Date(time).getTime() } : target;
    const which = partition.trim() ? parseInteger(partition, "Partition") : null;
    const body = { topic: topic.trim(), partition: which, to, share: group?.kind === "share", execute };
    return (await call<Sent<"Changes">>("POST", path`api/v1/groups/${name}/reset`, { body, signal })).offsets;
  };
  const isReady = members === 0 && topic.trim() !== "" && (target !== "offset" || offset !== "") && (target !== "time" || time !== "");
  const preview = useQuery(async (signal) => (isReady ? request(false, signal) : null), [isReady, topic, partition, target, offset, time]);
  const submit = async (): Promise<boolean> => {
    const previewed = new Map(preview.data?.map((move) => [move.partition, move.new]));
    const done = await request(true);
    const differing = done.map((move) => ({ ...move, previewed: previewed.get(move.partition) })).filter((move) => move.new !== move.previewed);
    if (differing.length > 0) setDifferences(differing);
    else toast(`Reset ${plural(done.length, "offset")}.`);
    return differing.length === 0;
  };

  if (differences) return <Differences rows={differences} onClose={onClose} />;
  return (
    <FormDialog title="Reset offsets" action="Reset" confirm={name} disabled={!preview.data} onSubmit={submit} onClose={onClose}>
      {members > 0 && <Notice tone="warning">The group has {plural(members, "member")}. Stop its consumers first.</Notice>}
      <div class="columns">
        <Input label="Topic" value={topic} onChange={setTopic} suggestions={topics} />
        <Input label="Partition" value={partition} onChange={setPartition} placeholder="All" />
      </div>
      <Segments label="Reset to" value={target} options={TARGETS} onChange={setTarget} />
      {target === "offset" && <Input label="Offset" hint="Outside the log, the nearest offset is taken." value={offset} onChange={setOffset} />}
      {target === "time" && (
        <Input label="Time" type="datetime-local" hint="The first record from then on, or the end." value={time} onChange={setTime} />
      )}
      {isReady && (
        <Loaded query={preview}>
          {(moves) => <div class="group-preview"><Table label="Preview" columns={PREVIEW} rows={moves ?? []} rowKey={(move) => move.partition} /></div>}
        </Loaded>
      )}
    </FormDialog>
  );
}
