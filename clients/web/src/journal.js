// The writes of a database, in the browser's private file system (OPFS).
//
// Two files take turns. Each is a row of frames: the lengths of a head and a body, a checksum, the head as JSON, the body. A file begins with a
// copy of all tables, and counts once the frame {generation} follows that copy. A frame that a crash has torn ends its file.

const PREFIX_BYTES = 12;
/** A file is replaced by a new copy when it has grown to twice its copy, and by this much. */
const SLACK_BYTES = 1 << 20;

export class Journal {
  #files;
  #generation = 0;
  #end = 0;
  #copyBytes = 0;

  /** Opens the database's files, and calls `apply(head, body)` for each write so far. */
  static async open(name, apply) {
    const folder = await (await navigator.storage.getDirectory()).getDirectoryHandle(`klamm-${name}`, { create: true });
    const journal = new Journal();
    journal.#files = [await exclusive(folder, "0", name), await exclusive(folder, "1", name)];
    const found = journal.#files.map((file) => [...frames(file)]);
    journal.#generation = found.flat().reduce((newest, frame) => Math.max(newest, frame.head.generation ?? 0), 0);
    if (journal.#generation === 0) {
      journal.replace([]);
      return journal;
    }
    for (const { head, body, end } of found[journal.#generation % 2]) {
      if (head.generation) journal.#copyBytes = end;
      else apply(head, body);
      journal.#end = end;
    }
    return journal;
  }

  /** The write is stored when this returns. */
  append(head, body) {
    this.#end = write(this.#files[this.#generation % 2], this.#end, head, body);
  }

  get isLong() {
    return this.#end > 2 * this.#copyBytes + SLACK_BYTES;
  }

  /** Begins again with these pairs of a head and a body. */
  replace(writes) {
    const generation = this.#generation + 1;
    const file = this.#files[generation % 2];
    let end = 0;
    try {
      for (const [head, body] of writes) end = write(file, end, head, body);
      end = write(file, end, { generation }, new Uint8Array());
    } catch (error) {
      file.truncate(0);
      throw error;
    }
    [this.#generation, this.#end, this.#copyBytes] = [generation, end, end];
    this.#files[(generation + 1) % 2].truncate(0);
  }

  close() {
    for (const file of this.#files) file.close();
  }
}

/** After a reload, the page's earlier worker holds the file for a moment. */
async function exclusive(folder, file, name) {
  const handle = await folder.getFileHandle(file, { create: true });
  for (let tries = 0; tries < 60; tries++) {
    try {
      return await handle.createSyncAccessHandle();
    } catch (error) {
      if (error.name !== "NoModificationAllowedError") throw error;
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
  }
  throw new Error(`the database ${name} is open in another tab`);
}

function write(file, at, head, body) {
  const text = new TextEncoder().encode(JSON.stringify(head));
  const frame = new Uint8Array(PREFIX_BYTES + text.length + body.length);
  frame.set(text, PREFIX_BYTES);
  frame.set(body, PREFIX_BYTES + text.length);
  new Uint32Array(frame.buffer, 0, 3).set([text.length, body.length, checksum(frame.subarray(PREFIX_BYTES))]);
  file.truncate(at);
  if (file.write(frame, { at }) !== frame.length) throw new Error("the browser's storage is full");
  file.flush();
  return at + frame.length;
}

function* frames(file) {
  const prefix = new Uint32Array(3);
  for (let at = 0; file.read(prefix, { at }) === PREFIX_BYTES; ) {
    const [headBytes, bodyBytes, sum] = prefix;
    const end = at + PREFIX_BYTES + headBytes + bodyBytes;
    if (end > file.getSize()) return;
    const bytes = new Uint8Array(headBytes + bodyBytes);
    file.read(bytes, { at: at + PREFIX_BYTES });
    if (checksum(bytes) !== sum) return;
    yield { head: JSON.parse(new TextDecoder().decode(bytes.subarray(0, headBytes))), body: bytes.subarray(headBytes), end };
    at = end;
  }
}

/** FNV-1a. */
function checksum(bytes) {
  let hash = 0x811c9dc5;
  for (let at = 0; at < bytes.length; at++) hash = Math.imul(hash ^ bytes[at], 0x01000193);
  return hash >>> 0;
}
