// The list of groups. The broker searches, filters, sorts and pages it.
import type { VNode } from "preact";
import { get } from "../../core/api";
import { count, plural } from "../../core/format";
import { useQuery } from "../../core/query";
import { href, setParameters, useParameter } from "../../core/router";
import { Segments } from "../../ui/button";
import { Search } from "../../ui/fields";
import { Card, Page } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { type Column, Pager, Table, useOrder } from "../../ui/table";
import { Text } from "../../ui/text";
import type { GroupList, ListedGroup } from "./api";
import { State } from "./state";

const PAGE_SIZE = 50;
const REFRESH_MS = 5000;
const KINDS: [string, string][] = [["", "All"], ["classic", "Classic"], ["consumer", "Consumer"], ["share", "Share"], ["streams", "Streams"]];

const COLUMNS: Column<ListedGroup>[] = [
  {
    title: "Name",
    kind: "wide",
    sort: { key: "name", isDefault: true },
    cell: ({ name }) => (name ? <a href={href(["groups", name])}><Text value={name} /></a> : <Text value={name} />),
  },
  { title: "Kind", cell: ({ kind }) => kind },
  { title: "State", cell: ({ state }) => <State state={state} /> },
  { title: "Members", kind: "number", sort: { key: "members" }, cell: ({ members }) => count(members) },
  { title: "Lag", kind: "number", sort: { key: "lag" }, cell: ({ lag }) => count(lag) },
];

export function GroupsPage(): VNode {
  const [search, kind, after] = [useParameter("search"), useParameter("kind"), useParameter("after")];
  const parameters = { search: search || null, kind: kind || null, after: after || null, ...useOrder(), limit: PAGE_SIZE, details: true };
  const list = useQuery((signal) => get<GroupList>("api/v1/groups", parameters, signal), Object.values(parameters), {
    everyMs: REFRESH_MS,
    keepPrevious: true,
  });
  const filters = (
    <>
      <Search label="Search groups" />
      <Segments label="Kind" value={kind} options={KINDS} onChange={(chosen) => setParameters({ kind: chosen, after: null })} />
      {list.data && <small class="group-total">{plural(list.data.total, "group")}</small>}
    </>
  );
  const empty =
    search || kind || after ? (
      <Empty title="No group matches" />
    ) : (
      <Empty icon="groups" title="No groups yet">A group appears when a consumer joins it, or commits an offset.</Empty>
    );
  return (
    <Page title="Groups">
      <Card flush actions={filters}>
        <Loaded query={list}>
          {({ groups, next, total }) => (
            <>
              <Table label="Groups" columns={COLUMNS} rows={groups} rowKey={({ name }) => name} empty={empty} />
              <Pager next={next} shown={groups.length} total={total} />
            </>
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
