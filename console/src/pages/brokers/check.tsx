// Checks all stored records, page by page, for as long as it is shown.
import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { get, toError } from "../../core/api";
import { bytes, plural, sentence } from "../../core/format";
import type { Narrow, Sent } from "../../core/schema";
import { Button } from "../../ui/button";
import { Card, Notice } from "../../ui/layout";
import { Failure } from "../../ui/states";
import { type Column, Table } from "../../ui/table";
import { Text } from "../../ui/text";

type Finding = Sent<"CheckFinding">;
type Report = Narrow<Sent<"CheckPage", "next">, { partitions: number; bytes: number }>;

const NOTHING: Report = { partitions: 0, bytes: 0, findings: [] };

const COLUMNS: Column<Finding>[] = [
  { title: "Topic", cell: (row) => <Text value={row.topic} /> },
  { title: "Partition", kind: "number", cell: (row) => row.partition },
  { title: "Offsets", cell: (row) => `${row.first_offset} to ${row.last_offset ?? "the end"}` },
  { title: "Finding", kind: "wide", cell: (row) => <Text value={sentence(`${row.kind}: ${row.message}`)} /> },
];

export function Check(): VNode {
  const [report, setReport] = useState<Report>();
  const [error, setError] = useState<Error>();
  const [isRunning, setRunning] = useState(false);

  useEffect(() => {
    if (!isRunning) return;
    const stop = new AbortController();
    const run = async (): Promise<void> => {
      let all = NOTHING;
      setError(undefined);
      setReport(all);
      while (all.next !== null) {
        const page = await get<Report>("api/v1/check", { after: all.next }, stop.signal);
        all = { partitions: all.partitions + page.partitions, bytes: all.bytes + page.bytes, findings: [...all.findings, ...page.findings], next: page.next };
        setReport(all);
      }
    };
    void run()
      .catch((thrown: unknown) => stop.signal.aborted || setError(toError(thrown)))
      .then(() => stop.signal.aborted || setRunning(false));
    return () => stop.abort();
  }, [isRunning]);

  const isComplete = report?.next === null;
  const isIntact = isComplete && report.findings.length === 0;
  const title = isRunning ? "Checking…" : isIntact ? "All records are intact" : isComplete ? "Some records can't be read" : "The check is incomplete";
  return (
    <Card title="Stored records" actions={<Button onClick={() => setRunning(!isRunning)}>{isRunning ? "Stop" : "Check records"}</Button>}>
      {!report && <p class="muted">A check reads every record from its store, and reports those that are lost or damaged.</p>}
      {error && <Failure error={error} />}
      {report && (
        <Notice tone={isIntact ? "good" : isRunning ? "info" : "warning"} title={title}>
          {`Checked ${plural(report.partitions, "partition")} and ${bytes(report.bytes)}.`}
        </Notice>
      )}
      {report && report.findings.length > 0 && <Table label="Findings" columns={COLUMNS} rows={report.findings} rowKey={(_, index) => index} />}
    </Card>
  );
}
