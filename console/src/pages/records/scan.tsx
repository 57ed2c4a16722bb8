// A page of records, collected in the broker's bounded steps. Cancelling is not asking for the next step.
import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { get, path, toError } from "../../core/api";
import { count, plural } from "../../core/format";
import { setParameters } from "../../core/router";
import { Button } from "../../ui/button";
import { Empty, Loading } from "../../ui/states";
import { ExportButton } from "./export";
import { AUTOMATIC, type Formats, formatParameters } from "./formats";
import { SearchFailure } from "./search-help";
import { type Selection, conditionOf, isBackward, limitOf, scanParameters } from "./selection";
import { RecordTable } from "./table";
import type { RecordPreview, ScanStep } from "./types";

/** The API's greatest `limit`. */
const STEP_RECORDS_MAX = 1000;

interface State {
  status: "running" | "cancelled" | "failed" | "done";
  rows: RecordPreview[];
  scanned: number;
  remaining: number;
  cursor: string | null;
  error?: Error;
}

/** How a scan presents its rows. */
export interface ScanView {
  /** What one row is called. */
  noun: string;
  Rows: (props: { topic: string; rows: RecordPreview[]; formats: Formats; empty: VNode }) => VNode;
  /** Shown when a search, or a scan without one, has found nothing. */
  noMatch: VNode;
  noRows: VNode;
}

const RECORDS: ScanView = {
  noun: "record",
  Rows: RecordTable,
  noMatch: <Empty title="No record matches.">The search is case-sensitive. A comparison with a field that a record lacks is never true.</Empty>,
  noRows: <Empty icon="topics" title="No records here.">Records of open and aborted transactions appear only with “Uncommitted”.</Empty>,
};

interface Props {
  topic: string;
  selection: Selection;
  /** Where the page begins; null for the first. */
  cursor: string | null;
  /** The time from which an age counts back. All pages of a selection share it, so that none leaves a gap. */
  nowMs?: number;
  formats?: Formats;
  view?: ScanView;
}

/** Its props must not change: give it a key. */
export function Scan({ topic, selection, cursor: first, nowMs = 0, formats = AUTOMATIC, view = RECORDS }: Props): VNode {
  const [state, setState] = useState<State>({ status: "running", rows: [], scanned: 0, remaining: 0, cursor: first });
  const { status, rows, scanned, remaining, cursor, error } = state;
  useEffect(() => {
    if (status !== "running") return;
    const stop = new AbortController();
    const step = async (): Promise<Partial<State>> => {
      const wanted = limitOf(selection) - rows.length;
      const query = { ...scanParameters(selection, nowMs), ...formatParameters(formats), cursor, limit: Math.min(wanted, STEP_RECORDS_MAX) };
      const next = await get<ScanStep>(path`api/v1/topics/${topic}/scan`, query, stop.signal);
      return {
        status: next.cursor === null || next.records.length === wanted ? "done" : "running",
        rows: [...rows, ...next.records],
        scanned: scanned + Number(next.scanned),
        remaining: Number(next.remaining),
        cursor: next.cursor,
      };
    };
    void step()
      .catch((thrown: unknown): Partial<State> => ({ status: "failed", error: toError(thrown) }))
      .then((changes) => stop.signal.aborted || setState((before) => (before === state ? { ...before, ...changes } : before)));
    return () => stop.abort();
  }, [state]);

  const enter = (next: State["status"]) => (): void => setState((before) => ({ ...before, status: next, error: undefined }));
  const isSearch = conditionOf(selection) !== null;
  const progress = isSearch && scanned > 0 ? ` · searched ${count(scanned)} of ${plural(scanned + remaining, "offset")}` : "";
  const empty = {
    running: <Loading />,
    failed: <></>,
    cancelled: <Empty title={`Cancelled before any ${view.noun} was found.`} />,
    done: isSearch ? view.noMatch : view.noRows,
  }[status];
  return (
    <>
      <div class="row record-status">
        <span class="grow muted" role="status">{plural(rows.length, view.noun)}{progress}{status === "cancelled" && " · cancelled"}</span>
        {status === "running" && scanned > 0 && <progress aria-label="Progress" value={scanned} max={scanned + remaining} />}
        {status === "running" && <Button onClick={enter("cancelled")}>Cancel</Button>}
        {status === "cancelled" && <Button icon="play" onClick={enter("running")}>Continue</Button>}
        <ExportButton topic={topic} rows={rows} formats={formats} />
      </div>
      {error && <SearchFailure error={error} selection={selection} retry={enter("running")} />}
      <view.Rows topic={topic} rows={rows} formats={formats} empty={empty} />
      {(first !== null || (status === "done" && cursor !== null)) && (
        <div class="pager">
          <Button disabled={first === null} onClick={() => setParameters({ cursor: null }, true)}>First</Button>
          <Button disabled={status !== "done" || cursor === null} onClick={() => setParameters({ cursor }, true)}>
            {isBackward(selection) ? "Older" : "Newer"} {view.noun}s
          </Button>
        </div>
      )}
    </>
  );
}
