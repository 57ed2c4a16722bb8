// Writes a record: a new one, or a copy of one that may be edited first.
import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { ApiError, call, path, toError } from "../../core/api";
import { bytes, sentence } from "../../core/format";
import type { Sent } from "../../core/schema";
import { Button } from "../../ui/button";
import { FormDialog } from "../../ui/dialog";
import { Input, Select } from "../../ui/fields";
import { Notice } from "../../ui/layout";
import { Failure } from "../../ui/states";
import { visible } from "../../ui/text";
import { toast } from "../../ui/toast";
import { headersOf, payloadOf } from "./bytes";
import { partitionOptions } from "./controls";
import { type Draft, type Format, type HeaderDraft, blank, converted, draftOf, requestBody } from "./draft";
import { useOverrides } from "./overrides";
import { templateDraft } from "./template";
import type { RecordDetails, Side } from "./types";

const FORMATS: [Format, string][] = [["text", "Text"], ["json", "JSON"], ["hex", "Hex"], ["schema", "By a schema"], ["null", "Null"]];
/** More headers are sent again without being listed. */
const EDITABLE_HEADERS_MAX = 100;

interface EditorProps {
  label: string;
  rows: number;
  draft: Draft;
  /** The key or the value of a topic. Without it, no schema is offered. */
  of?: { topic: string; side: Side };
  onChange: (draft: Draft) => void;
}

function Editor({ label, rows, draft, of, onChange }: EditorProps): VNode {
  const [error, setError] = useState<Error>();
  const subject = of && `${of.topic}-${of.side}`;
  const insertTemplate = async (): Promise<void> => {
    setError(undefined);
    const template = of && (await templateDraft(of.topic, of.side, draft));
    if (!template) throw new Error(`There is no subject ${subject}. Name another one.`);
    onChange(template);
  };
  if (draft.text === null) {
    return (
      <Notice title={label} actions={<Button onClick={() => onChange(blank("text"))}>Replace</Button>}>
        {bytes(draft.original?.bytes.length)} are too many to edit here. They are sent unchanged.
      </Notice>
    );
  }
  const isNull = draft.format === "null";
  const formats = FORMATS.filter(([format]) => format !== "schema" || subject);
  const choose = (changes: Partial<Draft>): void => onChange({ ...draft, ...changes, original: undefined, warning: undefined });
  return (
    <div class="record-payload">
      <div class="record-editor">
        <Input label={label} rows={isNull ? 1 : rows} placeholder={isNull ? "null" : "empty"} value={draft.text} onChange={(text) => choose({ text, format: isNull ? "text" : draft.format })} />
        <Select label={`${label} format`} value={draft.format} options={formats} onChange={(format) => onChange(converted(draft, format))} />
      </div>
      {draft.format === "schema" && (
        <>
          <div class="columns">
            <Input label={`${label} subject`} placeholder={subject} value={draft.subject ?? ""} onChange={(text) => choose({ subject: text })} />
            <Input label={`${label} version`} placeholder="The latest" value={draft.version ?? ""} onChange={(version) => choose({ version })} />
            <Input label={`${label} Protobuf message`} placeholder="The first" value={draft.message ?? ""} onChange={(message) => choose({ message })} />
          </div>
          <div class="row">
            <small class="grow">{draft.original ? "It keeps its bytes and its schema until you change it." : "The JSON is encoded with this schema."}</small>
            <Button onClick={() => void insertTemplate().catch((thrown: unknown) => setError(toError(thrown)))}>{label} from a template</Button>
          </div>
          {draft.warning && <Notice tone="warning" title="Edit the template before you send it">{visible(sentence(draft.warning))}</Notice>}
          {error && <Failure error={error} />}
        </>
      )}
    </div>
  );
}

function HeadersEditor({ headers, onChange }: { headers: HeaderDraft[]; onChange: (headers: HeaderDraft[]) => void }): VNode {
  const edit = (id: number, changes: Partial<HeaderDraft>): void => onChange(headers.map((each) => (each.id === id ? { ...each, ...changes } : each)));
  return (
    <>
      {headers.slice(0, EDITABLE_HEADERS_MAX).map(({ id, name, value }, index) => (
        <div key={id} class="record-header">
          <Input label={`Header ${index + 1} name`} value={name} onChange={(text) => edit(id, { name: text })} />
          <Editor label={`Header ${index + 1}`} rows={1} draft={value} onChange={(draft) => edit(id, { value: draft })} />
          <Button kind="quiet" icon="delete" label={`Remove header ${index + 1}`} onClick={() => onChange(headers.filter((each) => each.id !== id))} />
        </div>
      ))}
      {headers.length > EDITABLE_HEADERS_MAX && <Notice>The headers after the first {EDITABLE_HEADERS_MAX} are sent unchanged.</Notice>}
    </>
  );
}

/** The broker reports a record that the topic refused in a list. */
function reasonOf(thrown: unknown): unknown {
  const failure = thrown instanceof ApiError ? (thrown.body as Partial<Sent<"Written">> | undefined)?.failed?.[0] : undefined;
  return failure ? new Error(failure.error) : thrown;
}

interface Props {
  topic: string;
  partitions: number;
  /** The record that is sent again. */
  source?: RecordDetails;
  onSent: () => void;
  onClose: () => void;
}

export function ProduceDialog({ topic, partitions, source, onSent, onClose }: Props): VNode {
  const first = (side: Side, format: Format): Draft =>
    source ? draftOf(payloadOf(source.record, side), source[`decoded_${side}`]?.json) : blank(format);
  const [key, setKey] = useState(() => first("key", "null"));
  const [value, setValue] = useState(() => first("value", "text"));
  const [headers, setHeaders] = useState(() => (source ? headersOf(source.record) : []).map(([name, each], id) => ({ id, name, value: draftOf(each) })));
  const [partition, setPartition] = useState(String(source?.record.partition ?? ""));
  // A new record starts from the topic's schemas, unless the user has begun to edit it. Only a template that the user asks for reports errors.
  useEffect(() => {
    if (source) return;
    for (const [side, untouched, set] of [["key", key, setKey], ["value", value, setValue]] as const) {
      templateDraft(topic, side).then((template) => set((before) => (before === untouched && template ? template : before)), () => undefined);
    }
  }, []);
  // Another key belongs in its own partition, unless the user has chosen one.
  const changeKey = (draft: Draft): void => {
    setKey(draft);
    if (source && partition === String(source.record.partition)) setPartition("");
  };
  const overrides = useOverrides();
  const addHeader = (): void => setHeaders([...headers, { id: (headers.at(-1)?.id ?? 0) + 1, name: "", value: blank("text") }]);
  const send = async (): Promise<void> => {
    const rawBody = requestBody({ key, value }, headers, partition, overrides.members);
    await call("POST", path`api/v1/topics/${topic}/records`, { rawBody, timeoutMs: null }).catch((thrown: unknown) => overrides.offer(reasonOf(thrown)));
    toast("The record was written.");
    onSent();
  };
  return (
    <FormDialog wide title={source ? "Edit and send again" : "Produce a record"} action="Send" onSubmit={send} onClose={onClose}>
      <Editor label="Key" rows={1} draft={key} of={{ topic, side: "key" }} onChange={changeKey} />
      <Editor label="Value" rows={value.format === "schema" ? 12 : 8} draft={value} of={{ topic, side: "value" }} onChange={setValue} />
      <HeadersEditor headers={headers} onChange={setHeaders} />
      <div class="row fields">
        <Select label="Partition" value={partition} options={partitionOptions(partitions, "By the key")} onChange={setPartition} />
        <Button icon="plus" disabled={headers.length >= EDITABLE_HEADERS_MAX} onClick={addHeader}>Add a header</Button>
      </div>
      {overrides.controls}
    </FormDialog>
  );
}
