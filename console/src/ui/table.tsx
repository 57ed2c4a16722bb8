// Tables, and their pages.
import type { ComponentChildren, VNode } from "preact";
import { useState } from "preact/hooks";
import { count } from "../core/format";
import type { Int } from "../core/json";
import { setParameters, useParameter } from "../core/router";
import { Button } from "./button";

/** A table shows so many rows at once, whatever it is given. */
const ROWS_MAX = 100;

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  /** `number` aligns to the right; `actions` does, too, and hides the title; `wide` takes the spare room, and wraps. */
  kind?: "number" | "actions" | "wide";
}

interface TableProps<T> {
  label: string;
  columns: Column<T>[];
  rows: T[];
  rowKey: (row: T, index: number) => string | number;
  /** Stands in the place of a table without rows. */
  empty?: ComponentChildren;
}

export function Table<T>({ label, columns, rows, rowKey, empty }: TableProps<T>): VNode {
  const [wanted, setFirst] = useState(0);
  if (rows.length === 0 && empty) return <>{empty}</>;
  const first = wanted < rows.length ? wanted : 0;
  const shown = rows.slice(first, first + ROWS_MAX);
  return (
    <>
      <div class="table" tabIndex={0} role="group" aria-label={label}>
        <table aria-label={label}>
          <thead>
            <tr>
              {columns.map(({ title, kind }, index) => (
                <th key={index} scope="col" class={kind}>{kind === "actions" ? <span class="hidden">{title}</span> : title}</th>
              ))}
            </tr>
          </thead>
          <tbody>
            {shown.map((row, index) => (
              <tr key={rowKey(row, first + index)}>{columns.map(({ cell, kind }, at) => <td key={at} class={kind}>{cell(row)}</td>)}</tr>
            ))}
          </tbody>
        </table>
      </div>
      {rows.length > ROWS_MAX && (
        <div class="pager">
          <span>{count(first + 1)} to {count(first + shown.length)} of {count(rows.length)}</span>
          <Button disabled={first === 0} onClick={() => setFirst(first - ROWS_MAX)}>Previous</Button>
          <Button disabled={first + ROWS_MAX >= rows.length} onClick={() => setFirst(first + ROWS_MAX)}>Next</Button>
        </div>
      )}
    </>
  );
}

/** For a list that the broker pages. The URL's parameter `after` names the page, so the browser's Back gives the one before. */
export function Pager({ next, shown, total }: { next: string | null; shown: number; total?: Int }): VNode | null {
  const after = useParameter("after");
  if (!after && next === null) return null;
  return (
    <div class="pager">
      <span>{total === undefined ? `${count(shown)} shown` : `${count(shown)} of ${count(total)}`}</span>
      <Button disabled={!after} onClick={() => setParameters({ after: null }, true)}>First</Button>
      <Button disabled={next === null} onClick={() => setParameters({ after: next }, true)}>Next</Button>
    </div>
  );
}
