// Starts a mirror, or replaces its settings: first the form, then the plan of a dry run. What starts is what the plan was made of.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { count, plural } from "../../core/format";
import { href, navigate } from "../../core/router";
import { Button } from "../../ui/button";
import { FormDialog } from "../../ui/dialog";
import { Input } from "../../ui/fields";
import { Notice, Stats } from "../../ui/layout";
import { Messages } from "../../ui/messages";
import { Empty } from "../../ui/states";
import { type Column, Table } from "../../ui/table";
import { Text } from "../../ui/text";
import { toast } from "../../ui/toast";
import { sum } from "../topics/api";
import { type Mirror, type Part, type Plan, type PlannedTopic, type Settings, listMirrors, start } from "./api";
import { DEFAULT_NAME, draftOf, settingsOf } from "./draft";
import { type Bind, CopyFields, SecurityFields } from "./form";
import { PARTS } from "./model";

const NAME_HINT = "Up to 64 letters, digits, hyphens and underscores.";

const COLUMNS: Column<PlannedTopic>[] = [
  { title: "Topic", kind: "wide", cell: ({ name }) => <Text value={name} /> },
  { title: "Partitions", kind: "number", cell: ({ partitions }) => count(partitions) },
  { title: "Offsets", kind: "number", cell: ({ offsets }) => count(offsets) },
];

interface Planned {
  name: string;
  settings: Settings;
  plan: Plan;
}

function PlanView({ planned: { settings, plan } }: { planned: Planned }): VNode {
  const offsets = sum(plan.topics.map((topic) => topic.offsets));
  const part = ([name, title]: [Part, string]): [string, string] => [
    name === "groups" ? "Groups" : title,
    settings.skip.includes(name) ? "Skipped" : count(plan[name]),
  ];
  return (
    <>
      <p>
        This would be copied from the cluster <code><Text value={plan.source_cluster_id} /></code> at{" "}
        <Text value={settings.source.bootstrap.join(", ")} />. Nothing has changed yet.
      </p>
      <Stats stats={[["Topics", count(plan.topics.length), offsets !== null && plural(offsets, "offset")], ...PARTS.map(part)]} />
      <Messages title="What does not carry over" messages={plan.warnings} />
      <div class="mirror-box">
        <Table label="Planned topics" columns={COLUMNS} rows={plan.topics} rowKey={({ name }) => name} empty={<Empty title="No topic to copy yet" />} />
      </div>
      <p class="muted">
        Topics that match later are copied, too. The cluster keeps the settings in its metadata until the mirror is stopped, with passwords and
        keys unencrypted.
      </p>
    </>
  );
}

interface Props {
  /** The mirror whose settings are replaced. Without it, a new one starts. */
  mirror?: Mirror;
  /** The names of the other mirrors. */
  taken?: string[];
  onClose: () => void;
}

export function StartDialog({ mirror, taken, onClose }: Props): VNode {
  const [draft, setDraft] = useState(() => draftOf(mirror, mirror?.name ?? (taken?.includes(DEFAULT_NAME) ? "" : DEFAULT_NAME)));
  const [planned, setPlanned] = useState<Planned>();
  const bind: Bind = (key) => ({ value: draft[key], onChange: (value) => setDraft((before) => ({ ...before, [key]: value })) });
  const [action, done] = !mirror ? ["Start", "started"] : mirror.state === "stopped" ? ["Resume", "resumed"] : ["Apply", "changed"];
  const title = !mirror ? "Start a mirror" : `${mirror.state === "stopped" ? "Resume" : "Change"} ${mirror.name}`;

  // The same call would replace the settings of a mirror of that name.
  const checkFree = async (name: string): Promise<void> => {
    if (!mirror && (await listMirrors()).some((each) => each.name === name)) {
      throw new Error(`The mirror ${name} exists already. Choose another name, or change it on its page.`);
    }
  };
  const dryRun = async (): Promise<boolean> => {
    const [name, settings] = [draft.name.trim(), settingsOf(draft)];
    await checkFree(name);
    setPlanned({ name, settings, plan: await start(name, settings, true) });
    return false;
  };
  const submit = async ({ name, settings }: Planned): Promise<void> => {
    await checkFree(name);
    await start(name, settings, false);
    toast(`The mirror ${name} is ${done}.`);
    if (!mirror) navigate(href(["mirrors", name]));
  };

  const common = { wide: true, title, busyText: "Asking the source…", onClose };
  if (planned) {
    const back = <Button onClick={() => setPlanned(undefined)}>Back</Button>;
    return <FormDialog key="plan" {...common} action={action} buttons={back} onSubmit={() => submit(planned)}><PlanView planned={planned} /></FormDialog>;
  }
  return (
    <FormDialog key="form" {...common} action="Show the plan" disabled={!draft.name.trim() || !draft.bootstrap.trim()} onSubmit={dryRun}>
      {mirror && (
        <Notice title="This replaces all settings, and tries failed topics again">
          The broker does not give out the login, certificates, registry and sync interval. Enter again those that the mirror needs.
        </Notice>
      )}
      <div class="columns mirror-fields">
        <Input label="Source" placeholder="kafka-1:9092, kafka-2:9092" hint="Some of its brokers, as this cluster reaches them." {...bind("bootstrap")} />
        {!mirror && <Input label="Name" hint={NAME_HINT} {...bind("name")} />}
      </div>
      <SecurityFields draft={draft} bind={bind} />
      <CopyFields draft={draft} bind={bind} />
    </FormDialog>
  );
}
