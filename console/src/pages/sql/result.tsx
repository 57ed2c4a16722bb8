// A statement's result: what is wrong with it, its rows as a table or a chart, and its export.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { csvLine, download } from "../../core/download";
import { count, duration, plural, sentence } from "../../core/format";
import { setParameters, useParameter } from "../../core/router";
import { Button, Segments } from "../../ui/button";
import { Dialog } from "../../ui/dialog";
import { Card, Notice } from "../../ui/layout";
import { Empty } from "../../ui/states";
import { type Column, Table } from "../../ui/table";
import { Code, Text, visible } from "../../ui/text";
import { Plot } from "./plot";
import { type Cell, type Result, isNumeric } from "./run";

/** What the page shows. An export has all columns and whole values. */
const COLUMNS_MAX = 200;
const CELL_CHARACTERS_MAX = 200;
const VALUE_CHARACTERS_MAX = 200_000;

/** As the broker's form `safe-csv`, of the rows that are shown: the statement does not run again. */
function exportCsv({ columns, rows, cutAt, error }: Result): void {
  const numeric = columns.map(isNumeric);
  const field = (cell: Cell, index: number): string => (cell && numeric[index] && /^-?\d/.test(cell) ? cell : csvLine([cell]).slice(0, -2));
  // Readers skip empty lines.
  const lines = rows.map((row) => `${row.map(field).join(",") || '""'}\r\n`);
  download((cutAt ?? error) ? "result-incomplete.csv" : "result.csv", ["\ufeff", csvLine(columns.map(({ name }) => name)), ...lines]);
}

function Rows({ result }: { result: Result }): VNode {
  const [opened, setOpened] = useState<{ name: string; value: string }>();
  const show = (name: string, value: Cell): VNode =>
    value === null || value.length <= CELL_CHARACTERS_MAX ? (
      <Text value={value} />
    ) : (
      <>
        <Text value={`${value.slice(0, CELL_CHARACTERS_MAX)}…`} />
        <Button kind="quiet" onClick={() => setOpened({ name, value })}>Show more</Button>
      </>
    );
  const columns = result.columns.slice(0, COLUMNS_MAX).map((field, index): Column<Cell[]> => ({
    title: visible(field.name),
    kind: isNumeric(field) ? "number" : undefined,
    cell: (row) => show(field.name, row[index] ?? null),
  }));
  return (
    <div class="sql-rows">
      {result.columns.length > COLUMNS_MAX && (
        <Notice>The table shows {COLUMNS_MAX} of {count(result.columns.length)} columns. The export has all.</Notice>
      )}
      <Table label="Result" columns={columns} rows={result.rows} rowKey={(_, index) => index} />
      {result.rows.length === 0 && <Empty title="No rows" />}
      {opened && (
        <Dialog wide title={opened.name} onClose={() => setOpened(undefined)}>
          <div class="stack">
            {opened.value.length > VALUE_CHARACTERS_MAX && (
              <Notice>These are {count(VALUE_CHARACTERS_MAX)} of {count(opened.value.length)} characters. The export has all.</Notice>
            )}
            <Code json label="Value" text={opened.value.slice(0, VALUE_CHARACTERS_MAX)} />
          </div>
        </Dialog>
      )}
    </div>
  );
}

export function ResultView({ result, elapsedMs }: { result: Result; elapsedMs: number }): VNode {
  const { columns, rows, warnings, error, cutAt } = result;
  const wanted = useParameter("chart");
  const chart = wanted === "line" || wanted === "bars" ? wanted : "";
  const actions = (
    <>
      <Segments
        label="Form of the result"
        value={chart}
        options={[["", "Table"], ["line", "Line"], ["bars", "Bars"]]}
        onChange={(value) => setParameters({ chart: value })}
      />
      <Button icon="download" onClick={() => exportCsv(result)}>Export CSV</Button>
    </>
  );
  const summary = `${plural(rows.length, "row")} in ${duration(elapsedMs)}`;
  return (
    <>
      {error && <Notice tone="bad" title={`The statement failed after ${plural(rows.length, "row")}.`}>{visible(sentence(error))}</Notice>}
      {cutAt && (
        <Notice tone="warning" title={`The result is cut at ${cutAt}.`}>
          The table, the chart and the export lack the rest, and warnings may be missing. Narrow the statement, or run it
          with <code>klamm sql</code>.
        </Notice>
      )}
      {warnings.length > 0 && (
        <Notice tone="warning" title={plural(warnings.length, "warning")}>
          <ul>{warnings.map((warning, index) => <li key={index}>{visible(sentence(warning))}</li>)}</ul>
        </Notice>
      )}
      {columns.length > 0 ? (
        <Card flush={!chart} title={summary} actions={actions}>
          {chart ? <Plot result={result} bars={chart === "bars"} /> : <Rows result={result} />}
        </Card>
      ) : (
        !error && !cutAt && <Notice tone="good" title={`Done in ${duration(elapsedMs)}.`} />
      )}
    </>
  );
}
