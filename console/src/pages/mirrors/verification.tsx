// Compares both sides: the dialog that begins it, and the tab with its progress and its result.
import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { bytes, count, plural, sentence, time } from "../../core/format";
import { useQuery } from "../../core/query";
import { FormDialog } from "../../ui/dialog";
import { Card, Notice } from "../../ui/layout";
import { Messages } from "../../ui/messages";
import { Empty, Loaded } from "../../ui/states";
import { type Column, Table } from "../../ui/table";
import { Text } from "../../ui/text";
import { type Difference, type Mirror, type Verification, lastVerification, verify } from "./api";
import { useChoice } from "./choice";

const REFRESH_MS = 5000;
const RUNNING_REFRESH_MS = 1000;

const COLUMNS: Column<Difference>[] = [
  { title: "Topic", cell: ({ topic }) => <span class="mirror-name"><Text value={topic} /></span> },
  { title: "Partition", kind: "number", cell: ({ partition }) => partition },
  { title: "First difference", kind: "wide", cell: ({ reason }) => <Text value={sentence(reason)} /> },
];

export function VerifyDialog({ mirror, onDone, onClose }: { mirror: Mirror; onDone: () => void; onClose: () => void }): VNode {
  const { patterns, fields } = useChoice(mirror.topics);
  const submit = async (): Promise<void> => {
    if (patterns === null) return;
    await verify(mirror.name, patterns);
    onDone();
  };
  return (
    <FormDialog title={`Verify ${mirror.name}`} action="Verify" disabled={!patterns} onSubmit={submit} onClose={onClose}>
      <p class="muted">The brokers compare the metadata of both sides, and then their records batch by batch. This takes the place of an earlier verification.</p>
      {fields}
    </FormDialog>
  );
}

function Outcome({ verification }: { verification: Verification }): VNode {
  const { is_running, started_at_ms, partitions, compared_partitions, records, lag, differences, discrepancies } = verification;
  const found = differences.length + discrepancies.length;
  const differ = discrepancies.length > 0 ? plural(found, "difference") : plural(found, "partition differs", "partitions differ");
  const title = is_running ? "Comparing" : found > 0 ? differ : partitions === 0 ? "Nothing was compared" : "No differences";
  const tone = is_running ? "info" : found > 0 ? "bad" : partitions === 0 ? "info" : "good";
  return (
    <Notice tone={tone} title={<span role="status">{title}</span>}>
      {count(compared_partitions)} of {plural(partitions, "partition")} compared, with {plural(records, "record")} in {bytes(verification.bytes)}. Begun at{" "}
      {time(started_at_ms)}. {lag > 0 && `${plural(lag, "offset was", "offsets were")} not copied yet, and so not compared.`}
      {is_running && <progress aria-label="Progress of the verification" max={Math.max(Number(partitions), 1)} value={Number(compared_partitions)} />}
    </Notice>
  );
}

export function VerificationTab({ name }: { name: string }): VNode {
  const [isRunning, setRunning] = useState(false);
  const query = useQuery((signal) => lastVerification(name, signal), [name], { everyMs: isRunning ? RUNNING_REFRESH_MS : REFRESH_MS });
  useEffect(() => setRunning(query.data?.is_running === true), [query.data]);
  const empty = (
    <Card>
      <Empty icon="check" title="No verification">
        A verification compares the records and the metadata of both sides. Its result is kept until the next one, or until another broker becomes the controller.
      </Empty>
    </Card>
  );
  return (
    <Loaded query={query}>
      {(verification) =>
        verification === null ? empty : (
          <>
            <Outcome verification={verification} />
            <Messages tone="bad" title="Differences in the metadata" messages={verification.discrepancies.map(({ name, reason }) => `difference ${name}: ${reason}`)} />
            <Messages title="Warnings of the verification" messages={verification.warnings} />
            {verification.differences.length > 0 && (
              <Card flush><Table label="Differences" columns={COLUMNS} rows={verification.differences} rowKey={(_, index) => index} /></Card>
            )}
          </>
        )
      }
    </Loaded>
  );
}
