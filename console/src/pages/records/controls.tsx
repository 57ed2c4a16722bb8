// The form that selects records. Choices apply at once, and typed text with Enter or the button.
// On a narrow screen only the search is shown, until the user opens the options.
import type { VNode } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { count, time } from "../../core/format";
import { Button } from "../../ui/button";
import { Checkbox, Input, Select } from "../../ui/fields";
import { type Formats, formatOptions } from "./formats";
import { SearchHelp } from "./search-help";
import { ENDS, LIMITS, SCOPES, STARTS, type Selection, limitOf } from "./selection";
import type { RecordPreview } from "./types";

const HOUR_MS = 3_600_000;

export function partitionOptions(partitions: number, none: string): [string, string][] {
  return [["", none], ...Array.from({ length: partitions }, (_, index): [string, string] => [String(index), String(index)])];
}

/** Edits a time in milliseconds, to the minute. A finer value stays as it is until the user edits it. */
export function TimeInput({ value, onChange, ...rest }: { label: string; value: string; required?: boolean; onChange: (ms: string) => void }): VNode {
  const shown = value && time(Number(value)).slice(0, 16).replace(" ", "T");
  return <Input {...rest} type="datetime-local" value={shown} onChange={(local) => onChange(local && String(new Date(local).getTime()))} />;
}

interface Props {
  selection: Selection;
  partitions: number;
  formats: Formats;
  sample: RecordPreview[];
  onApply: (selection: Selection) => void;
  onFormats: (formats: Formats) => void;
}

export function Controls({ selection, partitions, formats, sample, onApply, onFormats }: Props): VNode {
  const [draft, setDraft] = useState(selection);
  const [isOpen, setOpen] = useState(false);
  useLayoutEffect(() => setDraft(selection), [selection]);
  const edit = (changes: Partial<Selection>): void => setDraft((before) => ({ ...before, ...changes }));
  const apply = (changes: Partial<Selection> = {}): void => onApply({ ...draft, ...changes });
  const fullHour = (hours: number): string => String((Math.floor(Date.now() / HOUR_MS) + hours) * HOUR_MS);
  const start = (from: string): void => apply({ from, at: from === "time" ? fullHour(-1) : from === "age" ? "1h" : "" });
  const stop = (to: string): void => apply({ to, end: to === "time" ? fullHour(1) : "" });
  const to = draft.from === "live" ? null : draft.to;
  const submit = (event: Event): void => {
    event.preventDefault();
    apply();
  };
  const isCondition = draft.in === "condition";
  const changedOptions = [draft.in, draft.from, to, draft.partition, draft.limit, draft.uncommitted, formats.key, formats.value].filter(Boolean).length;
  return (
    <form class={`record-controls ${isOpen ? "open" : ""}`} role="search" aria-label="Records" onSubmit={submit}>
      <div class="row fields">
        <div class="record-scope record-option"><Select label="Search in" value={draft.in} options={SCOPES} onChange={(scope) => edit({ in: scope })} /></div>
        {draft.in === "header" && <Input label="Header name" required value={draft.header} onChange={(header) => edit({ header })} />}
        <div class="record-search">
          <Input
            label={isCondition ? "Condition" : "Contains"}
            placeholder={isCondition ? "value.status = 'PAID' and value.total > 100" : "Case-sensitive text"}
            value={draft.search}
            onChange={(search) => edit({ search })}
          />
        </div>
        <Button submit icon="search"><span class="record-label">Search</span></Button>
        <button type="button" class="button record-toggle" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
          Options{changedOptions > 0 && ` (${changedOptions})`}
        </button>
      </div>
      <SearchHelp draft={draft} formats={formats} sample={sample} onCondition={(search) => apply({ in: "condition", search })} />
      <div class="row fields record-option record-options">
        <Select label="Show" value={draft.from} options={STARTS} onChange={start} />
        {draft.from === "offset" && <Input label="Offset" placeholder="0" value={draft.at} onChange={(at) => edit({ at })} />}
        {draft.from === "time" && <TimeInput label="Time" required value={draft.at} onChange={(at) => edit({ at })} />}
        {draft.from === "age" && <Input label="Age" placeholder="2h" required value={draft.at} onChange={(at) => edit({ at })} />}
        {to !== null && <Select label="End" value={to} options={ENDS} onChange={stop} />}
        {to === "offset" && <Input label="End offset" value={draft.end} onChange={(end) => edit({ end })} />}
        {to === "time" && <TimeInput label="End time" required value={draft.end} onChange={(end) => edit({ end })} />}
        <Select label="Partition" value={draft.partition} options={partitionOptions(partitions, "All")} onChange={(partition) => apply({ partition })} />
        {draft.from !== "live" && (
          <Select label="Limit" value={String(limitOf(draft))} options={LIMITS.map((each) => [String(each), count(each)])} onChange={(limit) => apply({ limit })} />
        )}
        <Select label="Keys as" value={formats.key} options={formatOptions("key")} onChange={(key) => onFormats({ ...formats, key })} />
        <Select label="Values as" value={formats.value} options={formatOptions("value")} onChange={(value) => onFormats({ ...formats, value })} />
        <Checkbox label="Uncommitted" value={draft.uncommitted !== ""} onChange={(is) => apply({ uncommitted: is ? "true" : "" })} />
      </div>
    </form>
  );
}
