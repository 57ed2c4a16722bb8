// The dialog for new rules. It shows them before it adds them.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { call } from "../../core/api";
import { plural } from "../../core/format";
import { Segments } from "../../ui/button";
import { FormDialog } from "../../ui/dialog";
import { Checkbox, Input, Select } from "../../ui/fields";
import { Notice } from "../../ui/layout";
import { toast } from "../../ui/toast";
import { usePrincipals } from "./lists";
import { KIND_OPTIONS, isAddress, operationTitle, operationsOf } from "./notation";
import { type Draft, EMPTY_DRAFT, rulesOf } from "./presets";
import { Rules } from "./rules";

const PRESETS: [Draft["preset"], string][] = [
  ["produce", "Produce to a topic"],
  ["consume", "Consume in a group"],
  ["cluster", "View the whole cluster"],
  ["custom", "Single operations"],
];
const PERMISSIONS: [Draft["permission"], string][] = [["allow", "Allow"], ["deny", "Deny"]];
const PATTERNS = "A name, a prefix such as sales-*, or * for all.";

/** The value of a field of the draft, and what changes it. */
type Bind = <K extends keyof Draft>(key: K) => { value: Draft[K]; onChange: (value: Draft[K]) => void };

function CustomFields({ bind }: { bind: Bind }): VNode {
  const [kind, chosen] = [bind("kind").value, bind("operations")];
  const choose = (operation: string, isOn: boolean): void => chosen.onChange(isOn ? [...chosen.value, operation] : chosen.value.filter((each) => each !== operation));
  return (
    <>
      <div class="columns">
        <Select label="Permission" options={PERMISSIONS} {...bind("permission")} />
        <Select label="Resource type" options={KIND_OPTIONS} {...bind("kind")} />
        {kind !== "cluster" && <Input label="Name" hint={PATTERNS} {...bind("name")} />}
      </div>
      <fieldset class="access-operations">
        <legend>Operations</legend>
        {["all", ...operationsOf(kind)].map((each) => (
          <Checkbox key={each} label={operationTitle(each)} value={chosen.value.includes(each)} onChange={(isOn) => choose(each, isOn)} />
        ))}
      </fieldset>
      {bind("permission").value === "deny" && <Notice tone="warning">A rule that denies overrides all that allow. It does not bind super users.</Notice>}
    </>
  );
}

function PresetFields({ bind }: { bind: Bind }): VNode {
  const topic = <Input label="Topic" hint={PATTERNS} {...bind("topic")} />;
  switch (bind("preset").value) {
    case "produce":
      return (
        <>
          <div class="columns">{topic}<Input label="Transactional id" hint="Only for a producer with transactions." {...bind("transactionalId")} /></div>
          <Checkbox label="May create the topic" {...bind("mayCreate")} />
        </>
      );
    case "consume":
      return <div class="columns">{topic}<Input label="Group" hint={PATTERNS} {...bind("group")} /></div>;
    case "cluster":
      return (
        <>
          <p class="muted">The user sees the cluster with all its topics, groups, users and rules, and their configurations.</p>
          <Checkbox label="May read the records of all topics" {...bind("mayRead")} />
        </>
      );
    case "custom":
      return <CustomFields bind={bind} />;
  }
}

export function AddRules({ principal, onDone, onClose }: { principal: string; onDone: () => void; onClose: () => void }): VNode {
  const [draft, setDraft] = useState<Draft>({ ...EMPTY_DRAFT, principal });
  const bind: Bind = (key) => ({ value: draft[key], onChange: (value) => setDraft((before) => ({ ...before, [key]: value })) });
  const principals = usePrincipals(draft.principal);
  const rules = rulesOf(draft);
  const submit = async (): Promise<void> => {
    if (rules.some(({ host }) => host !== "*" && !isAddress(host))) throw new Error("The host must be one IP address, not a name or a network.");
    await call("POST", "api/v1/acls", { body: rules });
    toast(`Added ${plural(rules.length, "rule")}.`);
    onDone();
  };
  return (
    <FormDialog wide title="Add rules" action="Add" disabled={rules.length === 0} onSubmit={submit} onClose={onClose}>
      <Segments label="Purpose" options={PRESETS} {...bind("preset")} />
      <div class="columns">
        <Input label="Principal" placeholder="User:alice" hint="A user's name, Group:NAME, Role:NAME, or * for everyone." suggestions={principals} {...bind("principal")} />
        <Input label="Host" placeholder="Any" hint="The IP address from which the user connects." {...bind("host")} />
      </div>
      <PresetFields bind={bind} />
      <Rules label="New rules" rules={rules} empty={<p class="muted">The rules appear here once the form is complete.</p>} />
    </FormDialog>
  );
}
