// Promotes topics. Force is offered only after a promotion of the same topics was refused, and needs the mirror's name typed.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { csvLine, download } from "../../core/download";
import { count, plural } from "../../core/format";
import { Button } from "../../ui/button";
import { Dialog, FormDialog } from "../../ui/dialog";
import { Checkbox } from "../../ui/fields";
import { Notice } from "../../ui/layout";
import { Messages } from "../../ui/messages";
import { type Column, Table } from "../../ui/table";
import { Text } from "../../ui/text";
import { type Gap, type Mirror, type MirrorTopic, type Promotion, promote } from "./api";
import { someOf, useChoice } from "./choice";
import { byUrgency, hasProblem, isReadOnly, matching } from "./model";
import { TopicState } from "./state";

const UNKNOWN = "Unknown";

const GAPS: Column<Gap>[] = [
  { title: "Topic", kind: "wide", cell: ({ topic }) => <Text value={topic} /> },
  { title: "Partition", kind: "number", cell: ({ partition }) => partition },
  { title: "First missing offset", kind: "number", cell: ({ from }) => count(from) },
  { title: "Source's end", kind: "number", cell: ({ source_end }) => (source_end === null ? UNKNOWN : count(source_end)) },
  {
    title: "Missing offsets",
    kind: "number",
    // The end is that which was last heard of, so a source that is lost may have had more.
    cell: ({ from, source_end }) => <b>{source_end === null || source_end <= from ? UNKNOWN : count(BigInt(source_end) - BigInt(from))}</b>,
  },
];

function save(missing: Gap[]): void {
  const rows = missing.map(({ topic, partition, from, source_end }) => [topic, partition, from, source_end]);
  download("missing-offsets.csv", [["topic", "partition", "from", "source_end"], ...rows].map(csvLine));
}

/** The lag of a topic that is held up is only the last that was heard of. */
function lacking({ lag, error }: MirrorTopic): string {
  if (lag === null) return UNKNOWN;
  return error === null ? count(lag) : lag === 0 ? UNKNOWN : `At least ${count(lag)}`;
}

/** The topics that lack records, or may, by the mirror's live status. */
function Behind({ mirror, topics }: { mirror: Mirror; topics: MirrorTopic[] }): VNode {
  const behind = byUrgency(topics.filter((topic) => topic.lag !== 0 || hasProblem(topic)));
  const columns: Column<MirrorTopic>[] = [
    { title: "Topic", kind: "wide", cell: ({ name }) => <Text value={name} /> },
    { title: "State", cell: (topic) => <TopicState topic={topic} isStopped={mirror.state === "stopped"} /> },
    { title: "Missing offsets", kind: "number", cell: (topic) => <b>{lacking(topic)}</b> },
  ];
  if (behind.length === 0) return <p>When the source was last heard of, no offsets were missing.</p>;
  return <div class="mirror-box"><Table label="Topics that are behind" columns={columns} rows={behind} rowKey={({ name }) => name} /></div>;
}

export function PromotedDialog({ promotion: { promoted, missing, warnings }, onClose }: { promotion: Promotion; onClose: () => void }): VNode {
  return (
    <Dialog wide={missing.length > 0} title={`Promoted ${plural(promoted.length, "topic")}`} onClose={onClose}>
      <div class="stack">
        {promoted.length > 0 && (
          <Notice tone="good" title={`Writable: ${someOf(promoted)}`}>Point their producers and consumers at this cluster, and restart them.</Notice>
        )}
        {missing.length > 0 && (
          <>
            <Notice tone="warning" title={`Records are missing, or may be, in ${plural(missing.length, "partition")}`}>
              New records get these offsets. The list is shown only once.
            </Notice>
            <div class="mirror-box"><Table label="Missing offsets" columns={GAPS} rows={missing} rowKey={(_, index) => index} /></div>
          </>
        )}
        <Messages title="Warnings" messages={warnings} />
        <div class="row end">
          {missing.length > 0 && <Button icon="download" onClick={() => save(missing)}>Save as CSV</Button>}
          <Button kind="primary" onClick={onClose}>Done</Button>
        </div>
      </div>
    </Dialog>
  );
}

interface Props {
  mirror: Mirror;
  /** The topic that is chosen at first. */
  topic?: string;
  /** Also called if the dialog was closed in the meantime. */
  onDone: (promotion: Promotion) => void;
  onClose: () => void;
}

export function PromoteDialog({ mirror, topic, onDone, onClose }: Props): VNode {
  const readOnly = mirror.topics.filter(isReadOnly);
  const { patterns, fields } = useChoice(readOnly, topic);
  const [last, setLast] = useState<{ patterns: string[]; obstacles: string[]; names: string[] }>();
  const [accepted, setAccepted] = useState<string[]>([]);
  const [isForcing, setForcing] = useState(false);
  const refusal = last && last.patterns.join() === patterns?.join() ? last : undefined;
  const submit = async (force: boolean): Promise<boolean> => {
    if (patterns === null) return false;
    const promotion = await promote(mirror.name, patterns, refusal ? accepted : [], force);
    const names = [...new Set([...(refusal ? accepted : []), ...promotion.discrepancies.map(({ name }) => name)])];
    if (!refusal) setAccepted([]);
    if (promotion.obstacles.length > 0) setLast({ patterns, obstacles: promotion.obstacles, names });
    else onDone(promotion);
    return false;
  };

  const common = { busyText: "Asking the source…", onClose };
  if (refusal && isForcing) {
    const topics = matching(readOnly, refusal.patterns);
    const back = <Button onClick={() => setForcing(false)}>Back</Button>;
    const title = `Promote ${plural(topics.length, "topic")} by force`;
    return (
      <FormDialog key="force" {...common} wide title={title} action="Promote by force" confirm={mirror.name} buttons={back} onSubmit={() => submit(true)}>
        <Notice tone="warning" title="Force is for a source that is lost">
          What was not copied stays missing here, and so does what the source gets later. Consumers may read records again. It can't be undone.
        </Notice>
        <Messages tone="neutral" title="These obstacles are ignored" messages={refusal.obstacles} />
        <Behind mirror={mirror} topics={topics} />
      </FormDialog>
    );
  }
  const force = refusal && <Button kind="danger" onClick={() => setForcing(true)}>Force…</Button>;
  const [title, action] = [`Promote ${mirror.name}`, refusal ? "Try again" : "Promote"];
  return (
    <FormDialog key="promote" {...common} title={title} action={action} disabled={!patterns} buttons={force} onSubmit={() => submit(false)}>
      <p class="muted">
        Promoted topics are writable, and no longer follow the source. It can't be undone. First stop their producers and consumers at the source:
        nothing is promoted until the source is quiet and the lag is zero.
      </p>
      {fields}
      {patterns?.length === 0 && <p>This promotes {plural(readOnly.length, "topic")}{mirror.state === "running" && ", and ends the mirror"}.</p>}
      {refusal && <Messages tone="bad" title="Nothing was promoted" messages={refusal.obstacles} />}
      {refusal?.names.map((name) => (
        <Checkbox
          key={name}
          label={`Accept ${name}`}
          value={accepted.includes(name)}
          onChange={(isOn) => setAccepted(isOn ? [...accepted, name] : accepted.filter((other) => other !== name))}
        />
      ))}
    </FormDialog>
  );
}
