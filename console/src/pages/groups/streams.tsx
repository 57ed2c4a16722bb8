// The tabs that only a streams group has: its members' tasks, and its topology.
import type { VNode } from "preact";
import { count } from "../../core/format";
import { Card } from "../../ui/layout";
import { Empty } from "../../ui/states";
import { type Column, Table } from "../../ui/table";
import { Text, visible } from "../../ui/text";
import type { Group, Member, StreamsMember, Subtopology } from "./api";
import { TopicLink } from "./tabs";

type TaskRow = Member & StreamsMember;

function Tasks({ tasks }: { tasks: string[] }): VNode {
  return tasks.length === 0 ? <span class="absent">none</span> : <div class="group-tasks">{visible(tasks.join(", "))}</div>;
}

function Process({ row: { process, endpoint } }: { row: TaskRow }): VNode {
  return <div class="group-member"><Text value={process} />{endpoint !== null && <small><Text value={endpoint} /></small>}</div>;
}

export function TasksTab({ group }: { group: Group }): VNode {
  const rows = group.members.flatMap((member) => (member.streams ? [{ ...member, ...member.streams }] : []));
  const columns: Column<TaskRow>[] = [
    { title: "Process", sort: { key: "process", by: ({ process }) => process, isDefault: true }, cell: (row) => <Process row={row} /> },
    { title: "Member id", cell: ({ id }) => <Text value={id} /> },
    { title: "Active", cell: ({ active }) => <Tasks tasks={active} /> },
    { title: "Standby", cell: ({ standby }) => <Tasks tasks={standby} /> },
    { title: "Warm-up", cell: ({ warmup }) => <Tasks tasks={warmup} /> },
  ];
  const empty = <Empty icon="groups" title="No tasks">No instance of the application has joined this group at the moment.</Empty>;
  return (
    <Card flush title="Tasks by member" actions={<small>Task 0_3 is partition 3 of subtopology 0</small>}>
      <Table label="Tasks" columns={columns} rows={rows} rowKey={({ id }) => id} empty={empty} />
    </Card>
  );
}

function Topics({ topics }: { topics: string[] }): VNode {
  if (topics.length === 0) return <span class="absent">none</span>;
  return <div class="group-member group-topics">{topics.map((topic) => <TopicLink key={topic} topic={topic} />)}</div>;
}

export function TopologyTab({ group: { topology } }: { group: Group }): VNode {
  const columns: Column<Subtopology>[] = [
    { title: "Subtopology", cell: ({ id }) => <Text value={id} /> },
    { title: "Reads", cell: ({ sources, repartition_sources }) => <Topics topics={[...sources, ...repartition_sources]} /> },
    { title: "Repartitions into", cell: ({ repartition_sinks }) => <Topics topics={repartition_sinks} /> },
    { title: "Changelogs", cell: ({ changelogs }) => <Topics topics={changelogs} /> },
  ];
  const empty = <Empty icon="groups" title="No topology">The broker reports none for this group.</Empty>;
  return (
    <Card flush title="Subtopologies" actions={topology && <small>Topology epoch {count(topology.epoch)}</small>}>
      <Table label="Subtopologies" columns={columns} rows={topology?.subtopologies ?? []} rowKey={({ id }) => id} empty={empty} />
    </Card>
  );
}
