// A group's page. It polls the group, and keeps the lag that it has seen for the chart.
import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { ApiError, get, path } from "../../core/api";
import { count } from "../../core/format";
import { useQuery } from "../../core/query";
import { href } from "../../core/router";
import { ChangeButton } from "../../ui/button";
import { Badge, Notice, Page, Stats, Tabs } from "../../ui/layout";
import { Loaded } from "../../ui/states";
import { Text } from "../../ui/text";
import type { Group } from "./api";
import { DiagnosisTab } from "./diagnosis";
import { type Change, ChangeDialog } from "./dialogs";
import { type Sample, topicsOf, totalLag, withSample } from "./model";
import { State } from "./state";
import { TasksTab, TopologyTab } from "./streams";
import { LagTab, MembersTab } from "./tabs";

const REFRESH_MS = 2000;
const TABS = [["", "Lag"], ["members", "Members"], ["tasks", "Tasks"], ["topology", "Topology"], ["diagnosis", "Why is this consumer stuck?"]] as const;
const STREAMS_TABS = ["tasks", "topology"];

function Summary({ group }: { group: Group }): VNode {
  return (
    <Stats
      stats={[
        ["Lag", count(totalLag(group.offsets))],
        ["Members", count(group.members.length)],
        ["Topics", count(topicsOf(group).length)],
        ["Assignor", group.assignor ? <Text key="assignor" value={group.assignor} /> : "–"],
      ]}
    />
  );
}

export function GroupPage({ name, tab }: { name: string; tab: string }): VNode {
  const query = useQuery((signal) => get<Group>(path`api/v1/groups/${name}`, {}, signal), [name], { everyMs: REFRESH_MS });
  const status = query.error instanceof ApiError ? query.error.status : undefined;
  const group = status === 404 ? undefined : query.data;
  const [samples, setSamples] = useState<Sample[]>([]);
  const [change, setChange] = useState<Change>();
  const [changes, setChanges] = useState(0);
  useEffect(() => group && setSamples((before) => withSample(before, group, Date.now())), [group]);

  const tabs = TABS.filter(([each]) => group?.kind === "streams" || !STREAMS_TABS.includes(each));
  const current = tabs.find(([each]) => each === tab)?.[0] ?? "";
  const url = (each: string): string => href(each ? ["groups", name, each] : ["groups", name]);
  const badges = group && <><State state={group.state} /><Badge tone="info">{group.kind}</Badge></>;
  const actions = group && (
    <>
      <ChangeButton icon="refresh" onClick={() => setChange({ kind: "reset" })}>Reset offsets</ChangeButton>
      <ChangeButton kind="danger" icon="delete" onClick={() => setChange({ kind: "delete" })}>Delete group</ChangeButton>
    </>
  );
  const close = (): void => {
    setChange(undefined);
    setChanges(changes + 1);
    query.reload();
  };
  const content = (loaded: Group): VNode => {
    if (current === "members") return <MembersTab group={loaded} />;
    if (current === "tasks") return <TasksTab group={loaded} />;
    if (current === "topology") return <TopologyTab group={loaded} />;
    return <LagTab group={loaded} samples={samples} onChange={setChange} />;
  };
  return (
    <Page title={name} parent={["Groups", href(["groups"])]} badges={badges} actions={actions}>
      {group && <Summary group={group} />}
      <Tabs label="Views of the group" tabs={tabs.map(([each, text]) => [text, url(each), each === current])} />
      {/* The diagnosis also works while the group's lag can't be had, as with an offline partition. */}
      {current === "diagnosis" ? (
        <DiagnosisTab key={changes} name={name} onChange={setChange} />
      ) : (
        <Loaded query={{ ...query, data: group }}>{content}</Loaded>
      )}
      {status === 503 && current !== "diagnosis" && (
        <Notice>A partition of the group may be offline. <a href={url("diagnosis")}>The diagnosis</a> can tell which.</Notice>
      )}
      {change && <ChangeDialog name={name} group={group} change={change} onClose={close} />}
    </Page>
  );
}
