// The tab that compares two versions of a subject.
import type { VNode } from "preact";
import { useMemo } from "preact/hooks";
import { count, plural } from "../../core/format";
import { useQuery } from "../../core/query";
import { setParameters, useParameter } from "../../core/router";
import { Select } from "../../ui/fields";
import { Badge, Card, Notice } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { visible } from "../../ui/text";
import { difference } from "./lines";
import { type Listed, type Version, getVersion, versionOptions } from "./registry";

const LINES_MAX = 3000;

function Lines({ from, to }: { from: Version; to: Version }): VNode {
  const lines = useMemo(() => difference(from, to), [from, to]);
  if (!lines) return <Notice tone="warning" title="These versions differ too much to compare them here.">The tab Schema has each text.</Notice>;
  const [added = 0, removed = 0] = ["added", "removed"].map((kind) => lines.filter((line) => line.kind === kind).length);
  if (added + removed === 0) return <Empty icon="check" title="No difference" />;
  return (
    <>
      <div class="row">
        <Badge tone="good">{plural(added, "line")} added</Badge>
        <Badge tone="bad">{plural(removed, "line")} removed</Badge>
      </div>
      {lines.length > LINES_MAX && <Notice tone="warning">Only the first {count(LINES_MAX)} of {count(lines.length)} lines are shown.</Notice>}
      <div class="schema-lines mono" tabIndex={0} role="group" aria-label="Difference">
        {lines.slice(0, LINES_MAX).map((line, index) => {
          const Tag = line.kind === "added" ? "ins" : line.kind === "removed" ? "del" : "span";
          return (
            <div key={index} class={line.kind}>
              <small>{line.from}</small>
              <small>{line.to}</small>
              <Tag>{visible(line.text)}</Tag>
            </div>
          );
        })}
      </div>
    </>
  );
}

export function Difference({ to, versions }: { to: Version; versions: Listed[] }): VNode {
  const number = useParameter("from") || String((versions.findLast(({ version }) => version < to.version) ?? to).version);
  const from = useQuery((signal) => getVersion(to.subject, number, signal), [to.subject, number]);
  if (versions.length < 2) return <Card><Empty icon="schemas" title="This subject has only one version." /></Card>;
  const options = versionOptions(versions);
  return (
    <Card>
      <div class="stack">
        <div class="row fields">
          <Select label="From" value={number} options={options} onChange={(value) => setParameters({ from: value })} />
          <Select label="To" value={String(to.version)} options={options} onChange={(value) => setParameters({ from: number, version: value })} />
        </div>
        <Loaded query={from}>{(older) => <Lines from={older} to={to} />}</Loaded>
      </div>
    </Card>
  );
}
