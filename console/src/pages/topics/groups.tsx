// The groups that read a topic, with their lag in it.
import type { VNode } from "preact";
import { get } from "../../core/api";
import { count } from "../../core/format";
import { useQuery } from "../../core/query";
import { href, useParameter } from "../../core/router";
import { Card } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { type Column, Pager, Table, useOrder } from "../../ui/table";
import { Text } from "../../ui/text";
import type { GroupList, ListedGroup } from "../groups/api";
import { State } from "../groups/state";
import { REFRESH_MS } from "./api";

const COLUMNS: Column<ListedGroup>[] = [
  { title: "Group", kind: "wide", sort: { key: "name", isDefault: true }, cell: ({ name }) => <a href={href(["groups", name])}><Text value={name} /></a> },
  { title: "State", cell: ({ state }) => <State state={state} /> },
  { title: "Kind", cell: ({ kind }) => kind },
  { title: "Members", kind: "number", sort: { key: "members" }, cell: ({ members }) => count(members) },
  { title: "Lag in this topic", kind: "number", sort: { key: "lag" }, cell: ({ lag }) => count(lag) },
];

export function TopicGroups({ topic }: { topic: string }): VNode {
  const after = useParameter("after");
  const parameters = { topic, details: true, limit: 50, after: after || null, ...useOrder() };
  const load = (signal: AbortSignal): Promise<GroupList> => get("api/v1/groups", parameters, signal);
  const list = useQuery(load, Object.values(parameters), { everyMs: REFRESH_MS, keepPrevious: true });
  const empty = <Empty icon="groups" title="No groups">No group that you may describe reads this topic.</Empty>;
  return (
    <Card flush>
      <Loaded query={list}>
        {({ groups, next, total }) => (
          <>
            <Table label="Groups" columns={COLUMNS} rows={groups} rowKey={({ name }) => name} empty={empty} />
            <Pager next={next} shown={groups.length} total={total} />
          </>
        )}
      </Loaded>
    </Card>
  );
}
