// The list of teams, with their use and their caps. A user without rights on the cluster gets only its own teams.
import type { VNode } from "preact";
import { bytes, count, duration } from "../../core/format";
import { Search } from "../../ui/fields";
import { Card } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { type Column, Pager, Table } from "../../ui/table";
import { Text } from "../../ui/text";
import { NoAuthorizer, hasNoAuthorizer } from "./acls";
import { type Amount, type Team, useList } from "./lists";

function amountColumn(title: string, amount: Amount, format: typeof count): Column<Team> {
  const cell = ({ usage, caps }: Team): VNode => {
    const [used, cap] = [usage[amount], caps[amount]];
    return <>{used === null ? "unknown" : format(used)}{cap !== null && <span class="muted"> of {format(cap)}</span>}</>;
  };
  return { title, kind: "number", cell };
}

const ANY = <span class="absent">any</span>;

export const TEAM_COLUMNS: Column<Team>[] = [
  { title: "Team", kind: "wide", cell: ({ name }) => <Text value={name} /> },
  amountColumn("Partitions", "partitions", count),
  amountColumn("Stored", "stored_bytes", bytes),
  amountColumn("Groups", "groups", count),
  amountColumn("Schemas", "schemas", count),
  amountColumn("Producers", "producers", count),
  { title: "Retention", cell: ({ caps }) => (caps.retention_ms === null ? ANY : `up to ${duration(caps.retention_ms)}`) },
  { title: "Classes", cell: ({ caps }) => caps.classes.join(", ") || ANY },
];

export function Teams(): VNode {
  const query = useList("teams");
  if (hasNoAuthorizer(query.error)) return <NoAuthorizer />;
  const empty = <Empty icon="access" title="No teams found."><code>klamm team create</code> makes one, and <code>klamm team cap</code> limits it.</Empty>;
  return (
    <Card flush actions={<Search label="Search teams" />}>
      <Loaded query={query}>
        {({ teams, next }) => (
          <>
            <Table label="Teams" columns={TEAM_COLUMNS} rows={teams} rowKey={({ name }) => name} empty={empty} />
            <Pager next={next} shown={teams.length} />
          </>
        )}
      </Loaded>
    </Card>
  );
}
