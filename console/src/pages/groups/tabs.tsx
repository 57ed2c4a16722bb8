// A group's lag, over time and by partition, and its members.
import type { VNode } from "preact";
import { compact, count } from "../../core/format";
import { href } from "../../core/router";
import { ChangeButton } from "../../ui/button";
import { Chart } from "../../ui/chart";
import { Badge, Card } from "../../ui/layout";
import { Empty } from "../../ui/states";
import { type Column, Table } from "../../ui/table";
import { Text } from "../../ui/text";
import type { Group, Member } from "./api";
import type { Change } from "./dialogs";
import { type PartitionRow, type Sample, assignments, committedTopics, lagSeries, partitionRows, totalLag } from "./model";

const CHART_SPAN_MS = 60_000;
const NONE = <span class="absent">none</span>;

export function TopicLink({ topic }: { topic: string }): VNode {
  return <a href={href(["topics", topic])}><Text value={topic} /></a>;
}

function Readers({ row: { members, lag } }: { row: PartitionRow }): VNode {
  if (members.length === 0) return <Badge tone={lag ? "warning" : "neutral"}>no member</Badge>;
  return <>{members.map(({ id, client, host }) => <div key={id}><Text value={client} /> <small><Text value={host} /></small></div>)}</>;
}

export function LagTab({ group, samples, onChange }: { group: Group; samples: Sample[]; onChange: (change: Change) => void }): VNode {
  const columns: Column<PartitionRow>[] = [
    { title: "Topic", sort: { key: "topic", by: ({ topic }) => topic, isDefault: true }, cell: ({ topic }) => <TopicLink topic={topic} /> },
    { title: "Partition", kind: "number", cell: ({ partition }) => partition },
    { title: "Member", kind: "wide", cell: (row) => <Readers row={row} /> },
    { title: group.kind === "share" ? "Start offset" : "Committed", kind: "number", cell: ({ committed }) => (committed === null ? NONE : count(committed)) },
    { title: "End", kind: "number", cell: ({ end }) => count(end) },
    { title: "Lag", kind: "number", sort: { key: "lag", by: ({ lag }) => lag }, cell: ({ lag }) => (lag ? <b>{count(lag)}</b> : count(lag)) },
  ];
  const series = lagSeries(samples);
  const actions = committedTopics(group).length > 0 && <ChangeButton onClick={() => onChange({ kind: "delete offsets" })}>Delete offsets</ChangeButton>;
  const empty = <Empty icon="groups" title="No offsets">The group has none in the topics that you may describe.</Empty>;
  return (
    <>
      {series.length > 0 && (
        <Card title="Lag over time" actions={<small>Since this page was opened</small>}>
          <Chart label="Lag over time" x={samples.map(({ ms }) => ms)} series={series} format={compact} spanMin={CHART_SPAN_MS} height={150} />
        </Card>
      )}
      <Card flush title="Lag by partition" actions={actions}>
        <Table label="Partitions" columns={columns} rows={partitionRows(group)} rowKey={(row) => `${row.topic} ${row.partition}`} empty={empty} />
      </Card>
    </>
  );
}

function Assigned({ member }: { member: Member }): VNode {
  if (member.partitions.length === 0) return NONE;
  return <>{assignments(member).map(([topic, partitions]) => <div key={topic}><TopicLink topic={topic} /> {partitions.join(", ")}</div>)}</>;
}

export function MembersTab({ group }: { group: Group }): VNode {
  const offsets = new Map(group.offsets.map((offset) => [`${offset.topic}[${offset.partition}]`, offset]));
  const identity = ({ id, client, instance }: Member): VNode => (
    <div class="group-member">
      <Text value={client} />
      <small><Text value={id} /></small>
      {instance !== null && <small>Instance <Text value={instance} /></small>}
    </div>
  );
  const lags = new Map(group.members.map(({ id, partitions }) => [id, totalLag(partitions.flatMap((each) => offsets.get(each) ?? []))]));
  const columns: Column<Member>[] = [
    { title: "Client and member id", cell: identity },
    { title: "Host", cell: ({ host }) => <Text value={host} /> },
    { title: "Partitions", kind: "wide", cell: (member) => <Assigned member={member} /> },
    { title: "Lag", kind: "number", sort: { key: "lag", by: ({ id }) => lags.get(id) }, cell: ({ id }) => count(lags.get(id)) },
  ];
  const empty = <Empty icon="groups" title="No members">No consumer has joined this group at the moment.</Empty>;
  return <Card flush><Table label="Members" columns={columns} rows={group.members} rowKey={({ id }) => id} empty={empty} /></Card>;
}
