// The records of a topic: browse, search, tail, open, produce and export.
import type { VNode } from "preact";
import { useMemo, useState } from "preact/hooks";
import { setParameters, useRoute } from "../../core/router";
import { ChangeButton } from "../../ui/button";
import { Card } from "../../ui/layout";
import { Controls } from "./controls";
import { ProduceDialog } from "./produce";
import { RecordDialog } from "./record";
import { Scan } from "./scan";
import { type Selection, selectionOf } from "./selection";
import { Tail } from "./tail";
import type { RecordDetails } from "./types";
import "./records.css";

/** The tab of a topic's page at `#/topics/NAME/records`. Its state is in the URL's parameters. */
export function Records({ topic, partitions }: { topic: string; partitions: number }): VNode {
  const { query } = useRoute();
  const selected = JSON.stringify(selectionOf(query));
  const selection = useMemo(() => selectionOf(query), [selected]);
  const [cursor, record] = [query.get("cursor"), query.get("record")];
  // Counts the times that the same selection is to be read again.
  const [round, setRound] = useState(0);
  const [producing, setProducing] = useState<{ source?: RecordDetails }>();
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
  const key = JSON.stringify([topic, selected, cursor, round]);
  return (
    <Card flush>
      <Controls selection={selection} partitions={partitions} onApply={apply} />
      <div class="record-list">
        <div class="record-produce"><ChangeButton kind="primary" icon="plus" onClick={() => setProducing({})}>Produce</ChangeButton></div>
        {isLive ? <Tail key={key} topic={topic} selection={selection} /> : <Scan key={key} topic={topic} selection={selection} cursor={cursor} />}
      </div>
      {record !== null && <RecordDialog key={record} topic={topic} id={record} uncommitted={selection.uncommitted !== ""} onEdit={edit} onClose={closeRecord} />}
      {producing && (
        <ProduceDialog
          topic={topic}
          partitions={partitions}
          source={producing.source}
          onSent={() => setRound(isLive ? round : round + 1)}
          onClose={() => setProducing(undefined)}
        />
      )}
    </Card>
  );
}
