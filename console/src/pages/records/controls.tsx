// The form that selects records. Choices apply at once, and typed text with Enter or the button.
import type { VNode } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { count, time } from "../../core/format";
import { Button } from "../../ui/button";
import { Checkbox, Input, Select } from "../../ui/fields";
import { LIMITS, SCOPES, STARTS, type Selection, limitOf } from "./selection";

const HOUR_MS = 3_600_000;

export function partitionOptions(partitions: number, none: string): [string, string][] {
  return [["", none], ...Array.from({ length: partitions }, (_, index): [string, string] => [String(index), String(index)])];
}

interface Props {
  selection: Selection;
  partitions: number;
  onApply: (selection: Selection) => void;
}

export function Controls({ selection, partitions, onApply }: Props): VNode {
  const [draft, setDraft] = useState(selection);
  useLayoutEffect(() => setDraft(selection), [selection]);
  const edit = (changes: Partial<Selection>): void => setDraft((before) => ({ ...before, ...changes }));
  const apply = (changes: Partial<Selection> = {}): void => onApply({ ...draft, ...changes });
  const start = (from: string): void => apply({ from, at: from === "time" ? String((Math.floor(Date.now() / HOUR_MS) - 1) * HOUR_MS) : "" });
  const submit = (event: Event): void => {
    event.preventDefault();
    apply();
  };
  const isCondition = draft.in === "condition";
  return (
    <form class="row fields record-controls" role="search" aria-label="Records" onSubmit={submit}>
      <Select label="Show" value={draft.from} options={STARTS} onChange={start} />
      {draft.from === "offset" && <Input label="Offset" placeholder="0" value={draft.at} onChange={(at) => edit({ at })} />}
      {draft.from === "time" && (
        <Input
          label="Time"
          type="datetime-local"
          required
          value={draft.at && time(Number(draft.at)).slice(0, 16).replace(" ", "T")}
          onChange={(local) => edit({ at: local && String(new Date(local).getTime()) })}
        />
      )}
      <Select label="Partition" value={draft.partition} options={partitionOptions(partitions, "All")} onChange={(partition) => apply({ partition })} />
      {draft.from !== "live" && (
        <Select label="Limit" value={String(limitOf(draft))} options={LIMITS.map((each) => [String(each), count(each)])} onChange={(limit) => apply({ limit })} />
      )}
      <Select label="Search in" value={draft.in} options={SCOPES} onChange={(scope) => edit({ in: scope })} />
      {draft.in === "header" && <Input label="Header name" required value={draft.header} onChange={(header) => edit({ header })} />}
      <div class="record-search">
        <Input
          label={isCondition ? "Condition" : "Contains"}
          placeholder={isCondition ? "header.region = 'eu' and key like 'order-%'" : "Case-sensitive text"}
          value={draft.search}
          onChange={(search) => edit({ search })}
        />
      </div>
      <Button submit icon="search">Search</Button>
      <Checkbox label="Uncommitted" value={draft.uncommitted !== ""} onChange={(is) => apply({ uncommitted: is ? "true" : "" })} />
    </form>
  );
}
