// The list of topics. The broker searches, sorts and pages it: one request for each page.
import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { get } from "../../core/api";
import { bytes, count, perSecond, plural } from "../../core/format";
import { useQuery } from "../../core/query";
import { href, setParameters, useParameter } from "../../core/router";
import type { Narrow, Sent } from "../../core/schema";
import { ChangeButton } from "../../ui/button";
import { Checkbox, Search } from "../../ui/fields";
import { Badge, Card, Page } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { type Column, Pager, Table, useOrder } from "../../ui/table";
import { Text } from "../../ui/text";
import { type ListedTopic, REFRESH_MS, isGenerated } from "./api";
import { CreateTopic } from "./create";

const PAGE_SIZE = 50;
/** The broker derives rates from two requests that are at least a second apart. */
const FIRST_RATES_MS = 1200;

type TopicPage = Narrow<Sent<"Topics">, { topics: ListedTopic[]; total: number }>;

function Name({ topic: { name, internal, details } }: { topic: ListedTopic }): VNode {
  return (
    <div class="row">
      <a href={href(["topics", name])}><Text value={name} /></a>
      {internal && <Badge>Internal</Badge>}
      {details.cleanup_policy?.includes("compact") && <Badge>Compacted</Badge>}
      {details.moving && <Badge tone="info">Moving</Badge>}
      {details.under_replicated > 0 && <Badge tone="warning">{count(details.under_replicated)} under-replicated</Badge>}
      {details.offline > 0 && <Badge tone="bad">{count(details.offline)} offline</Badge>}
    </div>
  );
}

const COLUMNS: Column<ListedTopic>[] = [
  { title: "Name", kind: "wide", sort: { key: "name", isDefault: true }, cell: (topic) => <Name topic={topic} /> },
  { title: "Partitions", kind: "number", sort: { key: "partitions" }, cell: ({ partitions }) => count(partitions) },
  { title: "Replicas", kind: "number", cell: ({ details }) => count(details.replicas) },
  { title: "Records", kind: "number", sort: { key: "records" }, cell: ({ name, details }) => count(isGenerated(name) ? null : details.records) },
  { title: "Size", kind: "number", sort: { key: "size" }, cell: ({ details }) => bytes(details.bytes) },
  { title: "Rate", kind: "number", sort: { key: "rate" }, cell: ({ details }) => perSecond(details.records_per_second) },
  { title: "Storage class", cell: ({ name, details }) => (isGenerated(name) ? null : details.storage_class) ?? "–" },
];

export function TopicList(): VNode {
  const [search, after] = [useParameter("search").trim(), useParameter("after")];
  const [isCreating, setCreating] = useState(false);
  const [order, internal] = [useOrder(), useParameter("internal") === "true"];
  const parameters = { search: search || null, after: after || null, ...order, internal, limit: PAGE_SIZE, details: true };
  const options = { everyMs: REFRESH_MS, keepPrevious: true };
  const list = useQuery((signal) => get<TopicPage>("api/v1/topics", parameters, signal), Object.values(parameters), options);
  const lacksRates = list.data?.topics.some(({ details }) => details.records !== null && details.records_per_second === null);
  useEffect(() => {
    const timer = lacksRates ? setTimeout(list.reload, FIRST_RATES_MS) : undefined;
    return () => clearTimeout(timer);
  }, [lacksRates]);
  const showInternal = (isShown: boolean): void => setParameters({ internal: isShown || null, after: null });
  const total = list.data && <span class="topic-total" role="status">{plural(list.data.total, "topic")}</span>;
  let empty = <Empty icon="topics" title="No topics">There are none yet, or none that you may describe.</Empty>;
  if (after) empty = <Empty title="No more topics" />;
  else if (search) empty = <Empty title="No topic matches">No name contains <Text value={search} />.</Empty>;
  return (
    <Page title="Topics" actions={<ChangeButton kind="primary" icon="plus" onClick={() => setCreating(true)}>Create topic</ChangeButton>}>
      <Card flush actions={<><Search label="Search topics" /><Checkbox label="Show internal" value={internal} onChange={showInternal} />{total}</>}>
        <Loaded query={list}>
          {(page) => (
            <>
              <Table label="Topics" columns={COLUMNS} rows={page.topics} rowKey={({ name }) => name} empty={empty} />
              <Pager next={page.next} shown={page.topics.length} total={page.total} />
            </>
          )}
        </Loaded>
      </Card>
      {isCreating && <CreateTopic onClose={() => setCreating(false)} />}
    </Page>
  );
}
