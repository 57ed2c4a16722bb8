// The editor with its result. The statement is in the URL, and only the user's own action runs it.
import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { toError } from "../../core/api";
import { useQuery } from "../../core/query";
import { setParameters, useParameter } from "../../core/router";
import { Button } from "../../ui/button";
import { FormDialog } from "../../ui/dialog";
import { Card, Notice } from "../../ui/layout";
import { Empty, Failure, Loading } from "../../ui/states";
import { Code } from "../../ui/text";
import { Catalog } from "./catalog";
import { ResultView } from "./result";
import { type Result, listing, runStatement } from "./run";
import { destroyedObject, isPreview, preview, quoted } from "./statement";

/** Browsers limit how often a page may change its URL, and its length. */
const URL_DELAY_MS = 400;
const URL_CHARACTERS_MAX = 50_000;

type Run =
  | { state: "idle" | "cancelled" }
  | { state: "running"; stop: AbortController }
  | { state: "failed"; error: Error }
  | { state: "done"; result: Result; elapsedMs: number };

/** The editor's text, its setter, and what writes it to the URL at once. */
function useStatement(): [string, (text: string) => void, () => void] {
  const inUrl = useParameter("statement");
  const [text, setText] = useState(inUrl);
  const written = useRef(inUrl);
  const save = (): void => {
    const statement = text.length > URL_CHARACTERS_MAX ? "" : text.replace(/\p{Cs}/gu, "\ufffd");
    if (statement === written.current) return;
    written.current = statement;
    setParameters({ statement });
  };
  useEffect(() => {
    if (inUrl !== written.current) setText(inUrl);
    written.current = inUrl;
  }, [inUrl]);
  useEffect(() => {
    const timer = setTimeout(save, URL_DELAY_MS);
    return () => clearTimeout(timer);
  }, [text]);
  return [text, setText, save];
}

function Outcome({ run }: { run: Run }): VNode {
  switch (run.state) {
    case "idle":
      return <Card><Empty icon="sql" title="Each topic is a table.">Choose one from the list, or write a statement, and run it.</Empty></Card>;
    case "running":
      return <Card><Loading /></Card>;
    case "cancelled":
      return <Notice tone="warning" title="Cancelled">If the statement changes something, it may have done so already.</Notice>;
    case "failed":
      return <Failure error={run.error} />;
    case "done":
      return <ResultView result={run.result} elapsedMs={run.elapsedMs} />;
  }
}

export function Editor(): VNode {
  const [text, setText, save] = useStatement();
  const [run, setRun] = useState<Run>({ state: "idle" });
  const [pending, setPending] = useState<{ sql: string; name: string }>();
  const area = useRef<HTMLTextAreaElement>(null);
  const tables = useQuery((signal) => listing<"name" | "kind">("SHOW TABLES", signal), []);
  const stop = run.state === "running" ? run.stop : undefined;
  useEffect(() => () => stop?.abort(), [stop]);

  const execute = async (sql: string): Promise<void> => {
    const [controller, began] = [new AbortController(), performance.now()];
    setRun({ state: "running", stop: controller });
    try {
      const result = await runStatement(sql, controller.signal);
      setRun({ state: "done", result, elapsedMs: performance.now() - began });
      if (/\b(create|drop)\b/i.test(sql)) tables.reload();
    } catch (thrown) {
      setRun(controller.signal.aborted ? { state: "cancelled" } : { state: "failed", error: toError(thrown) });
    }
  };
  const start = (): void => {
    // The selection counts in the text area's own value, whose line ends are all LF.
    const sql = (area.current?.value ?? text).slice(area.current?.selectionStart, area.current?.selectionEnd).trim() || text.trim();
    if (stop || !sql) return;
    save();
    const name = destroyedObject(sql);
    if (name === undefined) void execute(sql);
    else setPending({ sql, name });
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    start();
  };
  const choose = (name: string): void => {
    const field = area.current;
    if (!field) return;
    if (!text.trim() || isPreview(text)) field.value = preview(name);
    else field.setRangeText(quoted(name), field.selectionStart, field.selectionEnd, "end");
    setText(field.value);
    field.focus();
  };
  const confirm = (sql: string) => (): Promise<void> => Promise.resolve(void execute(sql));

  return (
    <div class="sql">
      <div class="stack">
        <section class="card sql-editor">
          <textarea
            ref={area}
            aria-label="Statement"
            placeholder={'SELECT * FROM "orders" LIMIT 100'}
            rows={Math.min(Math.max(text.split("\n").length + 1, 6), 18)}
            spellcheck={false}
            autocapitalize="off"
            value={text}
            onInput={(event) => setText(event.currentTarget.value)}
            onKeyDown={onKeyDown}
            onBlur={save}
          />
          <div class="row">
            <Button kind="primary" icon="play" disabled={stop !== undefined || !text.trim()} onClick={start}>Run</Button>
            {stop && <Button icon="close" onClick={() => stop.abort()}>Cancel</Button>}
            <small>
              Ctrl+Enter runs the statement, or the selected text.{text.length > URL_CHARACTERS_MAX && " This one is too long for the URL."}
            </small>
          </div>
        </section>
        <Outcome run={run} />
      </div>
      <Catalog tables={tables} onChoose={choose} />
      {pending && (
        <FormDialog title="Run this statement?" action="Run" confirm={pending.name} onSubmit={confirm(pending.sql)} onClose={() => setPending(undefined)}>
          <p>It deletes or overwrites data, and can't be undone.</p>
          <Code label="Statement to run" text={pending.sql} />
        </FormDialog>
      )}
    </div>
  );
}
