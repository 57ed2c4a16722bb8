// Files that the page gives to the user.

export function download(name: string, parts: BlobPart[]): void {
  const link = document.createElement("a");
  // With this type, a browser never renders it.
  link.href = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

/** A line of CSV for spreadsheets. Text that one would take for a formula gets an apostrophe. Null is empty, and empty text is `""`. */
export function csvLine(cells: (string | number | bigint | null)[]): string {
  const quoted = (text: string): string => `"${(/^(\s*[=+\-@＝＋－＠]|[\t\r\n])/.test(text) ? `'${text}` : text).replaceAll('"', '""')}"`;
  return `${cells.map((cell) => (typeof cell === "string" ? quoted(cell) : String(cell ?? ""))).join(",")}\r\n`;
}
