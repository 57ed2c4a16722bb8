// The records of a topic: browse, search, tail, open, produce, export, copy and redrive.
import type { VNode } from "preact";
import { useLayoutEffect, useMemo, useState } from "preact/hooks";
import { get, path } from "../../core/api";
import { useQuery } from "../../core/query";
import { setParameters, useRoute } from "../../core/router";
import { ChangeButton } from "../../ui/button";
import { Card } from "../../ui/layout";
import { combined } from "./conditions";
import { Controls } from "./controls";
import { CopyDialog, type CopyKind } from "./copy";
import { type Formats, formatParameters, formatsOf, remember } from "./formats";
import { useHasLetters } from "./letters";
import { ProduceDialog } from "./produce";
import { RecordDialog } from "./record";
import { Scan } from "./scan";
import { type Selection, selectionOf } from "./selection";
import { Tail } from "./tail";
import type { RecordDetails, ScanStep, StoredRecord } from "./types";
import "./records.css";

/** So many of the newest records give the examples for searches. */
const SAMPLE_RECORDS = 10;

/** The tab of a topic's page at `#/topics/NAME/records`. Its state is in the URL's parameters. */
export function Records({ topic, partitions }: { topic: string; partitions: number }): VNode {
  const { query } = useRoute();
  const selected = JSON.stringify(selectionOf(query));
  const selection = useMemo(() => selectionOf(query), [selected]);
  const [cursor, record] = [query.get("cursor"), query.get("record")];
  // Counts the times that the same selection is to be read again.
  const [round, setRound] = useState(0);
  const [producing, setProducing] = useState<{ source?: RecordDetails }>();
  const [copying, setCopying] = useState<{ kind: CopyKind; letter?: StoredRecord }>();
  const nowMs = useMemo(Date.now, [selected, round]);
  const formats = formatsOf(topic, query);
  // A remembered format goes into the URL, so that a link shows others the same.
  useLayoutEffect(() => {
    const missing = Object.entries(formatParameters(formats)).filter(([name, format]) => format && !query.has(name));
    if (missing.length > 0) setParameters(Object.fromEntries(missing));
  }, [query]);
  const chooseFormats = (chosen: Formats): void => {
    remember(topic, chosen);
    setParameters(formatParameters(chosen));
  };
  const sampleQuery = { ...formatParameters(formats), backward: true, limit: SAMPLE_RECORDS };
  const sample = useQuery((signal) => get<ScanStep>(path`api/v1/topics/${topic}/scan`, sampleQuery, signal), [topic, formats.key, formats.value]);
  const hasLetters = useHasLetters(topic, sample.data?.records[0]);
  const tailStart = useMemo(() => ({ cursor: null }), [topic, selected, round]);
  const isLive = selection.from === "live";
  const apply = (next: Selection): void => {
    setParameters({ ...next, cursor: null }, JSON.stringify(next) !== selected);
    setRound(round + 1);
  };
  const closeRecord = (): void => setParameters({ record: null });
  const edit = (source: RecordDetails): void => {
    closeRecord();
    setProducing({ source });
  };
  const redrive = (letter: StoredRecord): void => {
    closeRecord();
    setCopying({ kind: "redrive", letter });
  };
  const filter = (condition: string): void => {
    const search = combined(selection.in === "condition" ? selection.search : "", condition);
    setParameters({ in: "condition", search, header: null, cursor: null, record: null }, true);
  };
  const sent = (): void => {
    if (!isLive) setRound(round + 1);
    if (!sample.data?.records.length) sample.reload();
  };
  const key = JSON.stringify([topic, selected, formats, cursor, round]);
  const list = { topic, selection, formats };
  return (
    <Card flush>
      <Controls selection={selection} partitions={partitions} formats={formats} sample={sample.data?.records ?? []} onApply={apply} onFormats={chooseFormats} />
      <div class="record-list">
        <div class="row end record-produce">
          {hasLetters && <ChangeButton onClick={() => setCopying({ kind: "redrive" })}>Redrive</ChangeButton>}
          <ChangeButton onClick={() => setCopying({ kind: "copy" })}>Copy</ChangeButton>
          <ChangeButton kind="primary" icon="plus" onClick={() => setProducing({})}>Produce</ChangeButton>
        </div>
        {isLive ? <Tail key={key} {...list} start={tailStart} /> : <Scan key={key} {...list} cursor={cursor} nowMs={nowMs} />}
      </div>
      {record !== null && (
        <RecordDialog key={record} topic={topic} id={record} formats={formats} uncommitted={selection.uncommitted !== ""} onEdit={edit} onFilter={filter} onRedrive={redrive} onClose={closeRecord} />
      )}
      {copying && <CopyDialog {...list} {...copying} partitions={partitions} nowMs={nowMs} onClose={() => setCopying(undefined)} />}
      {producing && (
        <ProduceDialog
          topic={topic}
          partitions={partitions}
          source={producing.source}
          onSent={sent}
          onClose={() => setProducing(undefined)}
        />
      )}
    </Card>
  );
}
