// Editing a schema: as a new subject, or as a subject's next version with a check of its compatibility.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { toError } from "../../core/api";
import { sentence } from "../../core/format";
import { href, navigate } from "../../core/router";
import { Button, ChangeButton } from "../../ui/button";
import { FormDialog } from "../../ui/dialog";
import { Input, Select } from "../../ui/fields";
import { Card, Notice } from "../../ui/layout";
import { Failure } from "../../ui/states";
import { visible } from "../../ui/text";
import { toast } from "../../ui/toast";
import { type Draft, SCHEMA_TYPES, type SchemaType, type Verdict, type Version, checkCompatibility, draftOf, register } from "./registry";

const TYPE_OPTIONS = Object.entries(SCHEMA_TYPES) as [SchemaType, string][];

/** By type: an example of a schema, and one of a reference's name. */
const EXAMPLES: Record<SchemaType, [string, string]> = {
  AVRO: ['{"type": "record", "name": "Order", "fields": [{"name": "item", "type": "string"}]}', "com.example.Address"],
  PROTOBUF: ['syntax = "proto3";\nmessage Order { string item = 1; }', "address.proto"],
  JSON: ['{"type": "object", "properties": {"item": {"type": "string"}}, "additionalProperties": false}', "address.json"],
};

function DraftFields({ draft, rows, onChange }: { draft: Draft; rows: number; onChange: (draft: Draft) => void }): VNode {
  const { schemaType, schema, references } = draft;
  const [example, exampleName] = EXAMPLES[schemaType];
  const change = (part: Partial<Draft>): void => onChange({ ...draft, ...part });
  const add = (): void => change({ references: [...references, { name: "", subject: "", version: "1" }] });
  return (
    <>
      <div class="row"><Select label="Type" value={schemaType} options={TYPE_OPTIONS} onChange={(value) => change({ schemaType: value })} /></div>
      <Input label="Schema" rows={rows} required placeholder={example} value={schema} onChange={(value) => change({ schema: value })} />
      {references.map((reference, index) => {
        const edit = (field: keyof typeof reference) => ({
          label: `Reference ${index + 1}: ${field}`,
          value: reference[field],
          required: true,
          onChange: (value: string) => change({ references: references.with(index, { ...reference, [field]: value }) }),
        });
        return (
          <div key={index} class="row fields schema-reference">
            <Input {...edit("name")} placeholder={exampleName} />
            <Input {...edit("subject")} />
            <Input {...edit("version")} />
            <Button icon="delete" label={`Remove reference ${index + 1}`} onClick={() => change({ references: references.toSpliced(index, 1) })} />
          </div>
        );
      })}
      <div class="row"><Button icon="plus" onClick={add}>Add a reference</Button></div>
    </>
  );
}

async function registerAndShow(subject: string, draft: Draft): Promise<void> {
  const { id, version } = await register(subject, draft);
  toast(`The subject has the schema as version ${version}, with id ${id}.`);
  navigate(href(["schemas", subject], { version }));
}

export function NewSubject({ onClose }: { onClose: () => void }): VNode {
  const [subject, setSubject] = useState("");
  const [draft, setDraft] = useState<Draft>({ schemaType: "AVRO", schema: "", references: [] });
  const hint = "For a topic's records, TOPIC-value or TOPIC-key. A subject that exists gets a new version.";
  return (
    <FormDialog wide title="New subject" action="Register" onClose={onClose} onSubmit={() => registerAndShow(subject.trim(), draft)}>
      <Input label="Subject" required placeholder="orders-value" hint={hint} value={subject} onChange={setSubject} />
      <DraftFields draft={draft} rows={12} onChange={setDraft} />
    </FormDialog>
  );
}

function VerdictNotice({ verdict: { is_compatible, messages } }: { verdict: Verdict }): VNode {
  if (is_compatible) return <Notice tone="good" title="Compatible">The subject's compatibility level allows this schema.</Notice>;
  return (
    <Notice tone="bad" title="Not compatible">
      <ul>{messages.map((message, index) => <li key={index}>{visible(sentence(message))}</li>)}</ul>
    </Notice>
  );
}

/** Begins with the text and the references of `base`. */
export function NextVersion({ base, onRegistered }: { base: Version; onRegistered: () => void }): VNode {
  const [draft, setDraft] = useState(() => draftOf(base));
  const [isBusy, setBusy] = useState(false);
  // An outcome is shown only beside the draft that it is about.
  const [outcome, setOutcome] = useState<{ draft: Draft; verdict?: Verdict; error?: Error }>();
  const { verdict, error } = outcome?.draft === draft ? outcome : {};
  const attempt = (step: () => Promise<void>) => (): void => {
    setBusy(true);
    setOutcome(undefined);
    void step().catch((thrown: unknown) => setOutcome({ draft, error: toError(thrown) })).finally(() => setBusy(false));
  };
  const check = attempt(async () => setOutcome({ draft, verdict: await checkCompatibility(base.subject, draft) }));
  const submit = attempt(() => registerAndShow(base.subject, draft).then(onRegistered));
  const actions = (
    <>
      <Button icon="check" disabled={isBusy} onClick={check}>Check compatibility</Button>
      <ChangeButton kind="primary" disabled={isBusy} onClick={submit}>Register</ChangeButton>
    </>
  );
  return (
    <Card title={`A new version, based on version ${base.version}`} actions={actions}>
      <div class="stack">
        <div class="schema-verdict" role="status">{verdict && <VerdictNotice verdict={verdict} />}</div>
        {error && <Failure error={error} />}
        <DraftFields draft={draft} rows={18} onChange={setDraft} />
      </div>
    </Card>
  );
}
