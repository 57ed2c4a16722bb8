// "Why is this consumer stuck?": the broker's findings, each with the button or the link of its remedy.
import type { VNode } from "preact";
import { get, path } from "../../core/api";
import { useQuery } from "../../core/query";
import { href } from "../../core/router";
import { useSession } from "../../core/session";
import { ChangeButton } from "../../ui/button";
import { Badge, Card, Notice } from "../../ui/layout";
import { Loaded } from "../../ui/states";
import { visible } from "../../ui/text";
import type { Diagnosis, Finding } from "./api";
import type { Change } from "./dialogs";

const REFRESH_MS = 2000;

interface Props {
  name: string;
  onChange: (change: Change) => void;
}

function Remedy({ finding: { cause, topic, partition, transaction }, name, onChange }: Props & { finding: Finding }): VNode | null {
  const { may_describe_cluster } = useSession();
  if (cause === "quota") {
    const quotas = may_describe_cluster && <a class="button" href={href(["access", "quotas"])}>Show quotas</a>;
    return <span class="row"><a class="button" href={href(["clients"], { sort: "throttled" })}>Show clients</a>{quotas}</span>;
  }
  if (cause === "rebalance") return <a class="button" href={href(["groups", name, "members"])}>Show members</a>;
  if (cause === "not_ready") return <a class="button" href={href(["groups", name, "topology"])}>Show topology</a>;
  if (cause === "offline_partition") return may_describe_cluster ? <a class="button" href={href(["brokers"])}>Show brokers</a> : null;
  if (topic === null || partition === null) return null;
  if (transaction) {
    return <ChangeButton kind="danger" onClick={() => onChange({ kind: "abort", topic, partition, transaction })}>Abort transaction</ChangeButton>;
  }
  if (cause === "offset_out_of_range" || cause === "no_commit") {
    return <ChangeButton onClick={() => onChange({ kind: "reset", topic, partition })}>Reset this offset</ChangeButton>;
  }
  return <ChangeButton onClick={() => onChange({ kind: "delete offsets", topic })}>Delete offsets</ChangeButton>;
}

function Lines({ lines }: { lines: string[] }): VNode {
  return <ul>{lines.map((line, index) => <li key={index}>{visible(line)}</li>)}</ul>;
}

function FindingCard(props: Props & { finding: Finding }): VNode {
  const { summary, observed, evidence, remedy } = props.finding;
  return (
    <Card title={summary} actions={<Badge tone={observed ? "bad" : "warning"}>{observed ? "Observed" : "Possible"}</Badge>}>
      <dl class="group-finding">
        <dt>Evidence</dt>
        <dd><Lines lines={evidence} /></dd>
        <dt>Remedy</dt>
        <dd><div>{remedy}</div><Remedy {...props} /></dd>
      </dl>
    </Card>
  );
}

export function DiagnosisTab(props: Props): VNode {
  const { name } = props;
  const query = useQuery((signal) => get<Diagnosis>(path`api/v1/groups/${name}/diagnosis`, {}, signal), [name], { everyMs: REFRESH_MS });
  return (
    <Loaded query={query}>
      {({ findings, unchecked }) => (
        <>
          {findings.length === 0 && (
            <Notice tone={unchecked.length ? "info" : "good"} title="No cause was found on the broker's side">
              It looks for open transactions, a rebalance, quotas, partitions that are offline or have no member or commit, and offsets outside the log.
              If the lag does not fall, the consumer may be slow, paused, or not committing.
            </Notice>
          )}
          {findings.map((finding) => <FindingCard key={`${finding.cause} ${finding.transaction?.producer ?? ""}`} finding={finding} {...props} />)}
          {unchecked.length > 0 && <Notice tone="warning" title="Not checked, for lack of rights"><Lines lines={unchecked} /></Notice>}
        </>
      )}
    </Loaded>
  );
}
