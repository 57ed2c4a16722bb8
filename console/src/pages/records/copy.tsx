// Copies a range of records, or returns dead letters, in the broker's steps of a few seconds.
// Invariant: the broker finds a copy's progress by its request, so the request has only absolute times and does not change during a run.
import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { call, path, toError } from "../../core/api";
import { count, plural } from "../../core/format";
import { type Int, parseInteger } from "../../core/json";
import { setParameters } from "../../core/router";
import type { Schema, Sent } from "../../core/schema";
import { Button } from "../../ui/button";
import { Dialog, FormDialog } from "../../ui/dialog";
import { Checkbox, Input, Select } from "../../ui/fields";
import { Notice } from "../../ui/layout";
import { Messages } from "../../ui/messages";
import { Failure } from "../../ui/states";
import { Text } from "../../ui/text";
import { TimeInput, partitionOptions } from "./controls";
import type { Formats } from "./formats";
import { useOverrides } from "./overrides";
import { type Selection, boundsOf, conditionOf } from "./selection";
import type { StoredRecord } from "./types";

const WARNINGS_MAX = 1000;
const PLACEMENTS: [Draft["placement"], string][] = [["", "Automatic"], ["partition", "Keep partitions"], ["key", "By key"]];
const WORDS = {
  copy: { action: "Copy", done: "copied", again: "Also copy what earlier runs have copied" },
  redrive: { action: "Redrive", done: "returned", again: "Also return what earlier runs have returned" },
};

export type CopyKind = keyof typeof WORDS;
type Step = Sent<"CopyStep">;

interface Draft extends Record<"to" | "partition" | "offset" | "until_offset" | "since" | "until" | "where", string> {
  placement: "" | "partition" | "key";
  new_timestamps: boolean;
  again: boolean;
}

/** The sum of the steps so far. `earlier` is that of the first step, because later ones include this run's records. */
interface Run extends Record<"earlier" | "scanned" | "remaining" | "missed", number> {
  executed: boolean;
  records: Map<string, number>;
  warnings: string[];
}

interface Props {
  kind: CopyKind;
  topic: string;
  partitions: number;
  selection: Selection;
  formats: Formats;
  nowMs: number;
  /** The only letter to return, in place of a range. */
  letter?: StoredRecord;
  onClose: () => void;
}

function draftOf({ selection, nowMs, letter }: Props): Draft {
  const bounds = letter ? undefined : boundsOf(selection, nowMs);
  const text = (bound: Int | null | undefined): string => String(bound ?? "");
  const range = { offset: text(bounds?.offset), until_offset: text(bounds?.until_offset), since: text(bounds?.since), until: text(bounds?.until) };
  return { ...range, partition: selection.partition, where: conditionOf(selection) ?? "", to: "", placement: "", new_timestamps: false, again: false };
}

function requestOf({ kind, letter }: Props, draft: Draft): Partial<Schema<"CopyRequest"> | Schema<"RedriveRequest">> {
  const to = draft.to.trim();
  if (letter) return { to: to || null, letters: [{ partition: letter.partition, offset: letter.offset }] };
  const integer = (text: string, name: string): Int | null => (text.trim() ? parseInteger(text, name) : null);
  const range = {
    partition: draft.partition ? Number(parseInteger(draft.partition, "The partition")) : null,
    offset: integer(draft.offset, "The first offset"),
    until_offset: integer(draft.until_offset, "The end offset"),
    since: integer(draft.since, "The time"),
    until: integer(draft.until, "The end time"),
    where: draft.where.trim() || null,
  };
  return kind === "redrive" ? { to: to || null, range } : { to, range, placement: draft.placement || null, new_timestamps: draft.new_timestamps };
}

function withStep(run: Run | undefined, step: Step): Run {
  const records = new Map(run?.records);
  for (const [topic, written] of Object.entries(step.records)) records.set(topic, (records.get(topic) ?? 0) + Number(written));
  return {
    executed: step.executed,
    records,
    earlier: run?.earlier ?? Number(step.earlier_records),
    scanned: (run?.scanned ?? 0) + Number(step.scanned),
    remaining: Number(step.remaining),
    missed: (run?.missed ?? 0) + Number(step.missed),
    warnings: [...new Set([...(run?.warnings ?? []), ...step.warnings])].slice(0, WARNINGS_MAX),
  };
}

function Outcome({ kind, run, isRunning }: { kind: CopyKind; run: Run; isRunning: boolean }): VNode {
  const { executed, records, earlier, scanned, remaining, missed, warnings } = run;
  const { done, again } = WORDS[kind];
  const total = [...records.values()].reduce((sum, each) => sum + each, 0);
  const [amount, covered] = [plural(total, "record"), `${count(scanned)} of ${plural(scanned + remaining, "offset")}`];
  let title = remaining ? `${isRunning ? "Running" : "Stopped"}: ${amount} ${done}, ${covered} read` : `Finished: ${amount} ${done}`;
  if (!executed) title = remaining ? `The first ${covered} have ${amount}. The rest was not counted.` : `${amount} would be ${done}`;
  return (
    <div class="stack" role="status">
      <Notice tone={executed && !remaining && total > 0 && !missed ? "good" : "info"} title={title}>
        {records.size > 0 && <ul>{[...records].map(([topic, each]) => <li key={topic}>{count(each)} to <Text value={topic} /></li>)}</ul>}
      </Notice>
      {executed && remaining > 0 && <progress aria-label="Progress" value={scanned} max={scanned + remaining} />}
      {earlier > 0 && (
        <Notice tone="warning" title={`Earlier runs have already ${done} ${plural(earlier, "record")}${kind === "redrive" ? " of this topic" : ""}`}>
          They are left out, unless you choose “{again}”.
        </Notice>
      )}
      {missed > 0 && <Notice tone="bad" title={`${plural(missed, "record")} ${executed ? "could not" : "can't"} be ${done}`} />}
      <Messages title="Warnings" messages={warnings} />
    </div>
  );
}

function CopyForm({ first, ...props }: Props & { first: Draft }): VNode {
  const { kind, topic, partitions, selection, formats, letter, onClose } = props;
  const [draft, setDraft] = useState(first);
  const [run, setRun] = useState<Run>();
  const [activity, setActivity] = useState<"counting" | "running" | "stopping">();
  const [countError, setCountError] = useState<Error>();
  const overrides = useOverrides();
  // A request is never aborted: the broker would finish its step, and the sums would lack it.
  const shouldStop = useRef(false);
  useEffect(() => () => void (shouldStop.current = true), []);
  const bind = <Name extends keyof Draft>(name: Name): { value: Draft[Name]; onChange: (value: Draft[Name]) => void } => ({
    value: draft[name],
    onChange: (value) => {
      setDraft((before) => ({ ...before, [name]: value }));
      setRun(undefined);
      setCountError(undefined);
    },
  });
  const step = async (execute: boolean, again: boolean): Promise<Step> =>
    await call<Step>("POST", path`api/v1/topics/${topic}/${kind}`, { body: { ...requestOf(props, draft), ...overrides.members, again, execute }, timeoutMs: null }).catch(overrides.offer);
  const dryRun = (): void => {
    setActivity("counting");
    setCountError(undefined);
    void step(false, draft.again)
      .then((counted) => setRun(withStep(undefined, counted)), (thrown: unknown) => setCountError(toError(thrown)))
      .finally(() => setActivity(undefined));
  };
  const submit = async (): Promise<boolean> => {
    let sum = run?.executed ? run : undefined;
    // The broker remembers `again` for an unfinished run. Sent anew after a lost last response, it would repeat the whole range.
    const again = draft.again && !sum;
    // The URL gets the age as a time, so that a reload leads to the same copy.
    if (!letter && selection.from === "age" && draft.since === first.since) setParameters({ from: "time", at: draft.since });
    shouldStop.current = false;
    setActivity("running");
    setCountError(undefined);
    setRun(sum);
    try {
      do {
        sum = withStep(sum, await step(true, again));
        setRun(sum);
      } while (sum.remaining > 0 && !shouldStop.current);
    } finally {
      setActivity(undefined);
    }
    return false;
  };
  const stop = (): void => {
    shouldStop.current = true;
    setActivity("stopping");
  };
  const isRunning = activity === "running" || activity === "stopping";
  const isBlocked = activity !== undefined || (kind === "copy" && !draft.to.trim());
  const hasStarted = run?.executed === true;
  const isConverted = [formats.key, formats.value].some((format) => !["", "text", "json"].includes(format));
  return (
    <FormDialog
      wide
      title={letter ? `Redrive partition ${letter.partition}, offset ${letter.offset}` : `${WORDS[kind].action} ${topic}`}
      action={hasStarted && run.remaining > 0 && !isRunning ? "Resume" : WORDS[kind].action}
      disabled={isBlocked || (hasStarted && run.remaining === 0)}
      buttons={!hasStarted && <Button disabled={isBlocked} onClick={dryRun}>Count</Button>}
      closeText={hasStarted ? (run.remaining ? "Leave" : "Done") : undefined}
      onSubmit={submit}
      onClose={onClose}
    >
      <fieldset class="stack record-copy" disabled={activity !== undefined}>
        {kind === "copy" ? (
          <div class="columns">
            <Input label="Target topic" hint="A missing topic is created like this one." {...bind("to")} />
            <Select label="Placement" hint="Automatic keeps partitions if both topics place keys alike." options={PLACEMENTS} {...bind("placement")} />
          </div>
        ) : (
          <Input label="Target topic" placeholder="The topic that each letter names" hint="Optional, such as a retry topic. The letters also stay here." {...bind("to")} />
        )}
        {(kind === "redrive" || draft.to.trim() === topic) && <Notice tone="warning">Every group that reads the target topic gets the records again.</Notice>}
        {/* During a run, the range makes room for the progress. */}
        {!letter && !(hasStarted && run.remaining > 0) && (
          <>
            <div class="columns">
              <Select label="Partition" options={partitionOptions(partitions, "All")} {...bind("partition")} />
              <Input label="First offset" placeholder="The beginning" {...bind("offset")} />
              <Input label="Before offset" placeholder="The end" {...bind("until_offset")} />
            </div>
            <div class="columns">
              <TimeInput label="From time" {...bind("since")} />
              <TimeInput label="Before time" {...bind("until")} />
            </div>
            <Input label="Condition" placeholder="All records" hint="The whole range counts, not only the listed page, and only committed records." {...bind("where")} />
            {isConverted && draft.where && <Notice tone="warning">Here the condition ignores the list's formats, so it may match other records. Count them first.</Notice>}
          </>
        )}
        <div class="row">
          {kind === "copy" && <Checkbox label="New timestamps" {...bind("new_timestamps")} />}
          <Checkbox label={WORDS[kind].again} {...bind("again")} />
        </div>
        {overrides.controls}
      </fieldset>
      {activity && (
        <div class="row muted">
          <span class="spinner" />
          <span class="grow">{{ counting: "Counting…", running: "Closing this dialog stops the run.", stopping: "Stopping after this step…" }[activity]}</span>
          {activity === "running" && <Button icon="pause" onClick={stop}>Stop</Button>}
        </div>
      )}
      {run && <Outcome kind={kind} run={run} isRunning={isRunning} />}
      {countError && <Failure error={countError} />}
    </FormDialog>
  );
}

/** A malformed range of the page is refused, because leaving its bound out would copy more than was meant. */
export function CopyDialog(props: Props): VNode {
  try {
    return <CopyForm {...props} first={draftOf(props)} />;
  } catch (thrown) {
    return <Dialog title="The range is not valid" onClose={props.onClose}><Failure error={toError(thrown)} /></Dialog>;
  }
}
