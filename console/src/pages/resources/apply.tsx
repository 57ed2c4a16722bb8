// Applies YAML. Invariant: only a preview of the present inputs can be applied, and only while the broker still plans the same changes.
import type { VNode } from "preact";
import { useRef, useState } from "preact/hooks";
import { call, toError } from "../../core/api";
import { bytes, plural } from "../../core/format";
import type { Schema, Sent } from "../../core/schema";
import { useSession } from "../../core/session";
import { Button, ChangeButton } from "../../ui/button";
import { FormDialog } from "../../ui/dialog";
import { Checkbox, Input } from "../../ui/fields";
import { Badge, Card, Notice } from "../../ui/layout";
import { Messages } from "../../ui/messages";
import { Empty, Failure } from "../../ui/states";
import { type Column, Table } from "../../ui/table";
import { Text, visible } from "../../ui/text";

const FILE_BYTES_MAX = 16 << 20;
const QUOTED_LENGTH_MAX = 200;

type Applied = Sent<"Applied">;
type Risk = Schema<"ChangeRiskKind">;

/** Each risk's name, and the label of its checkbox. */
const RISKS: Record<Risk, [string, string]> = {
  data_loss: ["data loss", "Allow the loss of records or schemas"],
  key_remap: ["key remap", "Allow keys to move to other partitions"],
  lockout: ["lockout", "Allow that I can no longer change ACLs"],
};
const TONES = { create: "good", update: "info", delete: "bad" } as const;

const COLUMNS: Column<Applied["changes"][number]>[] = [
  { title: "Action", cell: ({ action }) => <Badge tone={TONES[action]}>{action}</Badge> },
  { title: "Resource", cell: ({ resource }) => <Text value={resource} /> },
  {
    title: "Details",
    kind: "wide",
    cell: ({ details, risks }) => (
      <>
        {details.map((detail, index) => <div key={index}><Text value={detail} /></div>)}
        {risks.map(({ kind, reason }) => <div key={reason}><Badge tone="bad">{RISKS[kind][0]}</Badge> <Text value={reason} /></div>)}
      </>
    ),
  },
];

/** UTF-8, or UTF-16 with a byte order mark. */
async function read(file: File): Promise<string> {
  if (file.size > FILE_BYTES_MAX) throw new Error(`The file ${file.name} has more than ${bytes(FILE_BYTES_MAX)}. Use klamm apply.`);
  const data = new Uint8Array(await file.arrayBuffer());
  const encoding = data[0] === 0xfe ? "utf-16be" : data[0] === 0xff ? "utf-16le" : "utf-8";
  try {
    const text = new TextDecoder(encoding, { fatal: true }).decode(data);
    if (!text.includes("\0")) return text;
  } catch {
    // Reported below, like UTF-32 and binary files.
  }
  throw new Error(`The file ${file.name} is not text in UTF-8, or in UTF-16 with a byte order mark.`);
}

/** The editor has no line numbers, so each mistake quotes its line of the text that was sent. */
function Problems({ error, yaml }: { error: Error; yaml: string }): VNode {
  if (!/^yaml, line \d+: /.test(error.message)) return <Failure error={error} />;
  const lines = yaml.split(/\r\n?|\n/);
  const problem = (text: string, index: number): VNode => {
    const quoted = lines[Number.parseInt(text) - 1]?.slice(0, QUOTED_LENGTH_MAX);
    return <div key={index} class="resource-problem">Line {visible(text.trim())}{quoted?.trim() && <code>{visible(quoted)}</code>}</div>;
  };
  return <Notice tone="bad" title="The last attempt found mistakes">{error.message.split(/^yaml, line /m).slice(1).map(problem)}</Notice>;
}

function Confirm({ plan: { changes }, onApply, onClose }: { plan: Applied; onApply: (allow: Risk[]) => Promise<void>; onClose: () => void }): VNode {
  const { cluster } = useSession();
  const [allow, setAllow] = useState<Risk[]>([]);
  const risks = [...new Set(changes.flatMap((change) => change.risks.map(({ kind }) => kind)))];
  const isDestructive = risks.length > 0 || changes.some(({ action }) => action === "delete");
  const toggle = (risk: Risk) => (is: boolean): void => setAllow(is ? [...allow, risk] : allow.filter((each) => each !== risk));
  return (
    <FormDialog
      title={`Apply ${plural(changes.length, "change")}`}
      action="Apply"
      confirm={isDestructive ? (cluster ?? "apply") : undefined}
      disabled={allow.length < risks.length}
      busyText="Applying…"
      onSubmit={() => onApply(allow)}
      onClose={onClose}
    >
      <p>The changes are not one transaction. If some fail, a new preview shows the rest.</p>
      {risks.map((risk) => <Checkbox key={risk} label={RISKS[risk][1]} value={allow.includes(risk)} onChange={toggle(risk)} />)}
    </FormDialog>
  );
}

export function Apply(): VNode {
  const [draft, setDraft] = useState({ yaml: "", set: "", prune: false });
  const [result, setResult] = useState<{ draft: object; applied: Applied }>();
  // It outlasts edits, so that the user can work through its lines.
  const [failure, setFailure] = useState<{ error: Error; yaml: string }>();
  const [isBusy, setBusy] = useState(false);
  const [isConfirming, setConfirming] = useState(false);
  const chooser = useRef<HTMLInputElement>(null);
  const plan = result?.draft === draft ? result.applied : undefined;
  const set = draft.set.trim() || null;
  const edit = (changes: Partial<typeof draft>): void => setDraft((before) => ({ ...before, ...changes }));
  const fail = (thrown: unknown): void => setFailure({ error: toError(thrown), yaml: draft.yaml });
  const send = (execute: boolean, allow: Risk[] = []): Promise<Applied> =>
    call("POST", "api/v1/apply", { body: { yaml: draft.yaml, set, prune: draft.prune && set !== null, allow, execute }, timeoutMs: null });
  const attempt = async (request: () => Promise<Applied>): Promise<void> => {
    setBusy(true);
    setFailure(undefined);
    try {
      setResult({ draft, applied: await request() });
    } catch (thrown) {
      setResult(undefined);
      fail(thrown);
    }
    setBusy(false);
  };
  const preview = (event: Event): void => {
    event.preventDefault();
    void attempt(() => send(false));
  };
  // An allowed risk covers every change of its kind, also one that the user has not seen. So the plan is compared first.
  const apply = (allow: Risk[]): Promise<void> =>
    attempt(async () => {
      const fresh = await send(false);
      if (JSON.stringify(fresh.changes) === JSON.stringify(plan?.changes)) return await send(true, allow);
      fail("Nothing was applied, because the cluster has changed since the preview. Check the new preview.");
      return fresh;
    });
  const choose = (input: HTMLInputElement): void => {
    const file = input.files?.[0];
    // So that the same file can be chosen again.
    input.value = "";
    setFailure(undefined);
    if (file) read(file).then((yaml) => edit({ yaml }), fail);
  };
  // Even without changes, applying records the resources in their set.
  const canApply = plan && !plan.executed && (plan.changes.length > 0 || set !== null);
  return (
    <>
      <Card>
        <form class="stack resource-form" onSubmit={preview}>
          <Input label="YAML" rows={12} placeholder={"apiVersion: klamm.io/v1alpha1\nkind: KlammTopic\nmetadata: { name: orders }\nspec: { partitions: 6 }"} value={draft.yaml} onChange={(yaml) => edit({ yaml })} />
          <input ref={chooser} hidden type="file" onChange={(event) => choose(event.currentTarget)} />
          <div class="row fields">
            <Button onClick={() => chooser.current?.click()}>Choose a file</Button>
            <Input label="Set" placeholder="None" value={draft.set} onChange={(name) => edit({ set: name })} />
            <Checkbox label="Prune what has left the set" disabled={set === null} value={draft.prune && set !== null} onChange={(prune) => edit({ prune })} />
            <span class="grow" />
            <Button submit kind="primary" disabled={isBusy || !draft.yaml.trim()}>Preview</Button>
          </div>
          {failure && <Problems {...failure} />}
        </form>
      </Card>
      {plan && (
        <Card
          flush
          title={`${plural(plan.changes.length, "change")} ${plan.executed ? "made" : "to make"}`}
          actions={canApply && <ChangeButton kind="primary" disabled={isBusy} onClick={() => setConfirming(true)}>Apply</ChangeButton>}
        >
          <Messages tone="info" title="Notes" messages={plan.notes} />
          <div class="resource-changes">
            <Table label="Changes" columns={COLUMNS} rows={plan.changes} rowKey={(_, index) => index} empty={<Empty icon="check" title="The cluster matches the resources." />} />
          </div>
        </Card>
      )}
      {isConfirming && plan && <Confirm plan={plan} onApply={apply} onClose={() => setConfirming(false)} />}
    </>
  );
}
