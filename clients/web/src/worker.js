// The dedicated worker of one database. It has the engine and the files. Each write is stored first, and then applied.

import init, { Engine } from "./engine.js";
import { Journal } from "./journal.js";

let engine, journal;
/** For each table: the next offset of each partition that it follows. They are stored with the rows. */
const positions = new Map();

function apply({ table, replaces, offsets }, rows) {
  engine.apply(table, replaces, rows);
  positions.set(table, rows.length ? { ...positions.get(table), ...offsets } : {});
}

function commit(write, offsets) {
  const { table, replaces, rows } = write;
  write.free();
  if (journal?.isLong) journal.replace(copy());
  journal?.append({ table, replaces, offsets }, rows);
  apply({ table, replaces, offsets }, rows);
}

function* copy() {
  for (const table of engine.tables()) yield [{ table, replaces: true, offsets: positions.get(table) }, engine.export(table)];
}

const calls = {
  async open(name) {
    await init();
    engine = new Engine();
    if (name !== undefined) journal = await Journal.open(name, apply);
  },
  execute(text, form) {
    const statements = Engine.split(text);
    if (!statements.length) throw new Error("there is no statement");
    let last;
    for (const statement of statements) {
      const outcome = engine.execute(statement, form);
      const { result, write } = outcome;
      outcome.free();
      if (write) commit(write);
      last = result;
    }
    return last;
  },
  create: (table) => calls.execute(Engine.definition(table), "json"),
  insert: (table, rows) => commit(engine.insertion(table, rows)),
  tables: () => engine.tables(),
  position: (table, partition) => positions.get(table)?.[partition] ?? 0,
  /** Adds the records that the table lacks, and counts them. */
  arrive(table, partition, records) {
    const fresh = records.filter(({ offset, value }) => offset >= calls.position(table, partition) && value != null);
    if (fresh.length) commit(engine.arrival(table, fresh.map(({ value }) => value)), { [partition]: fresh.at(-1).offset + 1 });
    return fresh.length;
  },
  close: () => journal?.close(),
};

onmessage = async ({ data: { id, call, args } }) => {
  try {
    const value = await calls[call](...args);
    postMessage({ id, value }, value instanceof Uint8Array ? [value.buffer] : []);
  } catch (error) {
    // After a trap or an overflow of the stack, the engine's memory can't be trusted.
    postMessage({ id, error: error.message, isFatal: error instanceof WebAssembly.RuntimeError || error instanceof RangeError });
  }
};
