/** The name and the columns of a new table. */
export class TableConfig {
  constructor(name: string);
  /** `type` is a type of SQL, such as `BIGINT`, `DOUBLE`, `TEXT` or `TIMESTAMP`. A column takes NULL by default. */
  add_column(name: string, type: string, nullable?: boolean): this;
}

export interface Result<Row = Record<string, unknown>> {
  /** `type` is Arrow's name of the type. */
  columns: { name: string; type: string }[];
  /** Whole numbers above 2^53 are rounded here. `execute_arrow` keeps them. */
  rows: Row[];
  /** What the statements have left out or rounded. */
  warnings: string[];
}

/** What is not stated is sniffed. docs/use/sql/files.md describes the options. */
export interface ImportOptions {
  /** Whether a table of this name is replaced. Otherwise that is an error. */
  replace?: boolean;
  /** By default the file's extension decides, or else its first character. */
  format?: "csv" | "json";
  delimiter?: string;
  quote?: string;
  escape?: string;
  header?: boolean;
  skip?: number;
  decimal?: "." | ",";
  dates?: "dmy" | "mdy";
  encoding?: string;
  nullstr?: string;
  empty_rows?: "skip" | "keep";
  all_varchar?: boolean;
  ignore_errors?: boolean;
}

export interface SubscribeOptions {
  /** The topic's name by default. A missing table gets the fields of the records as its columns, and widens when later ones need it. */
  table?: string;
  /** What stands before `/api/v1`. The broker allows no other origins, so this is the path of a proxy. */
  broker?: string;
  /** Such as `Authorization`. */
  headers?: Record<string, string>;
  /** How often the broker is asked while it has no news. 500 by default. */
  interval_ms?: number;
  on_rows?: (count: number) => void;
  /** Tells of records that the table's columns don't hold. `console.warn` by default. */
  on_warning?: (warning: string) => void;
  /** The subscription tries again after each error. */
  on_error?: (error: Error) => void;
}

/** A database in a worker of its own. Calls run in the order in which they were made. */
export class KlammDb {
  private constructor();
  /** A database with a name outlives the page, and one tab at a time can open it. One without a name is in memory. */
  static open(name?: string): Promise<KlammDb>;
  create_table(config: TableConfig): Promise<void>;
  /** Adds all rows, or none if one does not fit. A text is the list as JSON. */
  insert_data(table: string, rows: object[] | string): Promise<void>;
  /** Makes a table of a CSV or JSON file, which may be packed with gzip. The warnings tell what was skipped or guessed. */
  import_file(table: string, file: Blob, options?: ImportOptions): Promise<{ warnings: string[] }>;
  /** Runs statements in order, and returns the result of the last. */
  execute_sql<Row = Record<string, unknown>>(sql: string): Promise<Result<Row>>;
  /** The same as an Arrow IPC stream, for `tableFromIPC` of apache-arrow. Warnings go to `console.warn` by default. */
  execute_arrow(sql: string, options?: { on_warning?: (warning: string) => void }): Promise<Uint8Array>;
  list_tables(): Promise<string[]>;
  /** Adds a topic's committed JSON values to a table, each once. After a reload it goes on where it was. */
  subscribe(topic: string, options?: SubscribeOptions): { unsubscribe(): void };
  /** Waits for the calls so far, and ends the worker. */
  close(): Promise<void>;
  /** Ends the worker at once, such as to cancel a query. What was stored stays. */
  terminate(): void;
}
