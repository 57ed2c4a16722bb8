// Runs a statement, and reads its result as it comes: up to a bound, with exact numbers, and with the reason if it breaks off.
import { send } from "../../core/api";
import { bytes, count } from "../../core/format";
import { parseWithNumbers, rawNumber, stringify } from "../../core/json";

const ROWS_MAX = 10_000;
const BYTES_MAX = 16 << 20;

export interface Field {
  /** The broker makes names unique. */
  name: string;
  /** Arrow's name of it. */
  type: string;
}

/** Text as it is, and all else as its JSON. */
export type Cell = string | null;

export interface Result {
  columns: Field[];
  rows: Cell[][];
  warnings: string[];
  /** Why the statement failed after these rows. */
  error?: string;
  /** The bound at which the console stopped reading. */
  cutAt?: string;
}

interface Body {
  columns: Field[];
  rows: Record<string, unknown>[];
  warnings?: string[];
  error?: string;
}

export function isNumeric({ type }: Field): boolean {
  return /^(U?Int\d|Float|Decimal)/.test(type);
}

/** Follows the text `{"columns":[…],"rows":[{…},{…}],…}`, and knows where it could be closed after a whole row. */
class RowScanner {
  rows = 0;
  isComplete = false;
  private text = "";
  /** Behind the last row within the bound, and behind the last of all. */
  private end = 0;
  private lastEnd = 0;
  private depth = 0;
  private lists = 0;
  private inString = false;
  private isEscaped = false;

  push(chunk: string): void {
    for (let at = 0; at < chunk.length; at += 1) {
      if (!this.step(chunk.charAt(at))) continue;
      this.lastEnd = this.text.length + at + 1;
      if (this.rows <= ROWS_MAX) this.end = this.lastEnd;
    }
    this.text += chunk;
  }

  /** Whether the list of rows begins with this character, or a row ends. */
  private step(character: string): boolean {
    if (this.inString) {
      this.inString = this.isEscaped || character !== '"';
      this.isEscaped = !this.isEscaped && character === "\\";
    } else if (character === '"') {
      this.inString = true;
    } else if (character === "[" || character === "{") {
      this.depth += 1;
      if (this.depth === 2) this.lists += 1;
      return this.depth === 2 && this.lists === 2;
    } else if (character === "]" || character === "}") {
      this.depth -= 1;
      this.isComplete = this.depth === 0;
      if (this.depth !== 2 || this.lists !== 2) return false;
      this.rows += 1;
      return true;
    }
    return false;
  }

  /** The rows within the bound, and what follows them if the text is complete. */
  body(): Body {
    if (this.end === 0) return { columns: [], rows: [] };
    const rest = this.isComplete ? this.text.slice(this.lastEnd) : "]}";
    return parseWithNumbers(this.text.slice(0, this.end) + rest, rawNumber) as Body;
  }
}

export async function runStatement(sql: string, signal: AbortSignal): Promise<Result> {
  const response = await send("POST", "api/v1/sql", { body: { sql }, signal, timeoutMs: null });
  const [reader, decoder, scanner] = [response.body?.getReader(), new TextDecoder(), new RowScanner()];
  let size = 0;
  while (reader && !scanner.isComplete && scanner.rows <= ROWS_MAX && size <= BYTES_MAX) {
    // The broker breaks the connection off after an error.
    const chunk = await reader.read().then(({ value }) => value, () => undefined);
    if (!chunk) break;
    size += chunk.length;
    scanner.push(decoder.decode(chunk, { stream: true }));
  }
  // This also ends a statement that still runs.
  void reader?.cancel().catch(() => undefined);
  signal.throwIfAborted();
  const cutAt = scanner.rows > ROWS_MAX ? `${count(ROWS_MAX)} rows` : size > BYTES_MAX && !scanner.isComplete ? bytes(BYTES_MAX) : undefined;
  const { columns, rows, warnings = [], error } = scanner.body();
  const cell = (value: unknown): Cell => (value == null ? null : typeof value === "string" ? value : stringify(value));
  return {
    columns,
    rows: rows.map((row) => columns.map(({ name }) => cell(row[name]))),
    warnings,
    error: error ?? (scanner.isComplete || cutAt ? undefined : "The connection broke off before the end of the result."),
    cutAt,
  };
}

/** For the console's own statements: each row by its columns' names. */
export async function listing<T extends string>(sql: string, signal: AbortSignal): Promise<Record<T, Cell>[]> {
  const response = await send("POST", "api/v1/sql", { body: { sql }, signal });
  const { rows, error } = parseWithNumbers(await response.text(), (source) => source) as Body;
  if (error !== undefined) throw new Error(error);
  return rows as Record<T, Cell>[];
}
