// The subjects. The registry searches by prefix only, so the page has all names, and loads the schemas of those that it shows.
import type { VNode } from "preact";
import { useMemo, useState } from "preact/hooks";
import { get } from "../../core/api";
import { time } from "../../core/format";
import { useQuery } from "../../core/query";
import { href, setParameters, useParameter } from "../../core/router";
import { ChangeButton, Segments } from "../../ui/button";
import { Search } from "../../ui/fields";
import { Badge, Card, Page } from "../../ui/layout";
import { Empty, Failure, Loaded } from "../../ui/states";
import { type Column, Pager, Table } from "../../ui/table";
import { Text } from "../../ui/text";
import { NewSubject } from "./editor";
import { SCHEMA_TYPES, type Version, getVersion } from "./registry";

const PAGE_ROWS = 50;
/** One call fetches so many neighbouring schemas at most. */
const SPAN_MAX = 200;

type Summary = Pick<Version, "schemaType" | "version" | "id" | "ts">;

/** The latest versions of `shown`, which is a part of `all`. Only the scattered matches of a search take a call each. */
async function latestVersions(all: string[], shown: string[], signal: AbortSignal): Promise<Map<string, Summary>> {
  const offset = all.indexOf(shown[0] ?? "");
  const limit = all.indexOf(shown.at(-1) ?? "") - offset + 1;
  if (offset < 0) return new Map();
  const versions = await (limit <= SPAN_MAX
    ? get<Version[]>("schemas", { subjectPrefix: ":*:", latestOnly: true, offset, limit }, signal)
    : Promise.all(shown.map((subject) => getVersion(subject, "latest", signal))));
  return new Map(versions.map(({ subject, schemaType, version, id, ts }) => [subject, { schemaType, version, id, ts }]));
}

function Subjects({ all, deleted }: { all: string[]; deleted: boolean }): VNode {
  const [search, after] = [useParameter("search"), useParameter("after")];
  const matches = useMemo(() => all.filter((name) => name.toLowerCase().includes(search.trim().toLowerCase())), [all, search]);
  const first = matches.indexOf(after) + 1;
  const shown = matches.slice(first, first + PAGE_ROWS);
  const latest = useQuery((signal) => latestVersions(all, deleted ? [] : shown, signal), [matches, first], { keepPrevious: true });
  const detail = (cell: (summary: Summary) => VNode | string | number) => (subject: string) => {
    const summary = latest.data?.get(subject);
    return summary ? cell(summary) : "–";
  };
  const name: Column<string> = { title: "Subject", kind: "wide", cell: (each) => <a href={href(["schemas", each])}><Text value={each} /></a> };
  const details: Column<string>[] = [
    { title: "Type", cell: detail(({ schemaType }) => <Badge>{SCHEMA_TYPES[schemaType]}</Badge>) },
    { title: "Latest version", kind: "number", cell: detail(({ version }) => version) },
    { title: "Schema id", kind: "number", cell: detail(({ id }) => id) },
    { title: "Registered", cell: detail(({ ts }) => time(ts)) },
  ];
  const empty =
    all.length > 0 ? (
      <Empty title="No subject matches the search." />
    ) : (
      <Empty icon="schemas" title={deleted ? "No deleted subjects" : "No subjects"}>
        Only subjects that you may describe are listed. Serializers register theirs with the registry URL{" "}
        <code>{new URL(".", location.href).href}</code>.
      </Empty>
    );
  return (
    <>
      {latest.error && <Failure error={latest.error} retry={latest.reload} />}
      <Table label="Subjects" columns={deleted ? [name] : [name, ...details]} rows={shown} rowKey={(each) => each} empty={empty} />
      <Pager next={first + PAGE_ROWS < matches.length ? (shown.at(-1) ?? null) : null} shown={shown.length} total={matches.length} />
    </>
  );
}

export function SubjectList(): VNode {
  const deleted = useParameter("deleted") === "true";
  const [isCreating, setCreating] = useState(false);
  const names = useQuery((signal) => get<string[]>("subjects", { deletedOnly: deleted }, signal), [deleted]);
  const filters = (
    <>
      <Search label="Search subjects" />
      <Segments
        label="State"
        value={deleted ? "true" : ""}
        options={[["", "Active"], ["true", "Deleted"]]}
        onChange={(value) => setParameters({ deleted: value, after: null })}
      />
    </>
  );
  return (
    <Page title="Schemas" actions={<ChangeButton kind="primary" icon="plus" onClick={() => setCreating(true)}>New subject</ChangeButton>}>
      <Card flush actions={filters}>
        <Loaded query={names}>{(all) => <Subjects all={all} deleted={deleted} />}</Loaded>
      </Card>
      {isCreating && <NewSubject onClose={() => setCreating(false)} />}
    </Page>
  );
}
