// The tables, topics and views beside the editor.
import type { VNode } from "preact";
import { count } from "../../core/format";
import type { Query } from "../../core/query";
import { useParameter } from "../../core/router";
import { Button } from "../../ui/button";
import { Search } from "../../ui/fields";
import { Card } from "../../ui/layout";
import { Loaded } from "../../ui/states";
import { Text } from "../../ui/text";
import type { Cell } from "./run";

const SHOWN_MAX = 100;

type Relation = Record<"name" | "kind", Cell>;

export function Catalog({ tables, onChoose }: { tables: Query<Relation[]>; onChoose: (name: string) => void }): VNode {
  const search = useParameter("search").trim().toLowerCase();
  const list = (all: Relation[]): VNode => {
    const matches = all.filter(({ name }) => name?.toLowerCase().includes(search));
    if (matches.length === 0) return <small>{all.length > 0 ? "No name matches the search." : "None yet, or none that you may describe."}</small>;
    return (
      <>
        <ul aria-label="Tables and topics">
          {matches.slice(0, SHOWN_MAX).map(({ name, kind }) => (
            <li key={name}>
              <button type="button" onClick={() => onChoose(name ?? "")}><Text value={name} /> <small>{kind}</small></button>
            </li>
          ))}
        </ul>
        {matches.length > SHOWN_MAX && <small>{SHOWN_MAX} of {count(matches.length)}. Search for the others.</small>}
      </>
    );
  };
  return (
    <Card title="Tables and topics" actions={<Button kind="quiet" icon="refresh" label="Refresh the list" onClick={tables.reload} />}>
      <div class="sql-catalog">
        <Search label="Search tables" />
        <Loaded query={tables}>{list}</Loaded>
      </div>
    </Card>
  );
}
