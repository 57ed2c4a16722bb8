// What a statement's words say about its effect. This guards against mistakes; rights are the broker's to check.

/** Comments, texts, quoted names, words, and single signs. The broker runs what is in a comment that begins with `!`. */
const TOKEN = /--[^\n]*|\/\*(?:!\d*)?|\*\/|'[^']*'|\$(\w*)\$[^]*?(?:\$\1\$|$)|(?:"[^"]*")+|`[^`]*`|[\p{L}\p{N}_$#@]+|\S/uy;
/** Verbs that another statement may follow. */
const WRAPPERS = ["explain", "describe", "desc", "with", "prepare"];
const VERBS = ["drop", "delete", "truncate", "update", "create", "insert"];
/** Words between a verb and its object's name. */
const FILLERS = /^(or|replace|overwrite|into|from|only|temp|temporary|external|unbounded|materialized|table|view|index|function|schema|if|not|exists)$/i;

/** The position behind the comment that was opened before `start`. Comments nest. */
function commentEnd(sql: string, start: number): number {
  const marks = /\/\*|\*\//g;
  marks.lastIndex = start;
  for (let depth = 1; depth > 0; ) {
    const mark = marks.exec(sql);
    if (!mark) return sql.length;
    depth += mark[0] === "/*" ? 1 : -1;
  }
  return marks.lastIndex;
}

function tokensOf(sql: string): string[] {
  const tokens: string[] = [];
  for (let at = 0; at < sql.length; ) {
    TOKEN.lastIndex = at;
    const token = TOKEN.exec(sql)?.[0];
    at = token === "/*" ? commentEnd(sql, at + 2) : at + (token?.length ?? 1);
    if (token && !/^(--|\/\*|\*\/|[;(])/.test(token)) tokens.push(token);
  }
  return tokens;
}

function unquoted(token: string): string {
  return /^["`']/.test(token) ? token.slice(1, -1).replaceAll('""', '"') : token;
}

/** The names at the start of `tokens`, as in `TABLE IF EXISTS a, public.b`. */
function objectNames(tokens: string[]): string {
  const first = tokens.findIndex((token) => !FILLERS.test(token));
  // If all are keywords, the last one is the name.
  const rest = tokens.slice(first);
  const end = rest.findIndex((token, index) => index % 2 === 1 && token !== "," && token !== ".");
  return rest.slice(0, end < 0 ? undefined : end).map((token) => (token === "," ? ", " : unquoted(token))).join("");
}

/** The name of what the statement drops, empties or overwrites; undefined if it destroys nothing. */
export function destroyedObject(sql: string): string | undefined {
  const tokens = tokensOf(sql);
  const words = tokens.map((token) => token.toLowerCase());
  const at = WRAPPERS.includes(words[0] ?? "") ? words.findIndex((word) => VERBS.includes(word)) : 0;
  const phrase = at < 0 ? "" : words.slice(at, at + 3).join(" ");
  const destroys = /^(drop|delete|truncate|update|create or replace|insert overwrite)\b/.test(phrase);
  return destroys ? objectNames(tokens.slice(at + 1)) || words[at] : undefined;
}

export function quoted(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}

/** A statement for a first look at a table. */
export function preview(name: string): string {
  return `SELECT * FROM ${quoted(name)} LIMIT 100`;
}

export function isPreview(sql: string): boolean {
  return /^SELECT \* FROM ("[^"]*")+ LIMIT 100$/.test(sql);
}
