// One topic: its summary, its actions and its tabs.
import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { ApiError, call, get, path } from "../../core/api";
import { bytes, count, plural } from "../../core/format";
import { useQuery } from "../../core/query";
import { href, navigate } from "../../core/router";
import { useSession } from "../../core/session";
import { ChangeButton } from "../../ui/button";
import { FormDialog } from "../../ui/dialog";
import { Icon } from "../../ui/icon";
import { Badge, Card, Notice, Page, Stats, Tabs } from "../../ui/layout";
import { Empty, Failure, Loaded } from "../../ui/states";
import { toast } from "../../ui/toast";
import { MirroredNotice } from "../mirrors/topic-notice";
import { Records } from "../records";
import { REFRESH_MS, STORAGE_CLASS, type Stored, type Topic, isGenerated, recordsOf, sum } from "./api";
import { Configuration, readable } from "./configuration";
import { ForkTopic } from "./create";
import { TopicGroups } from "./groups";
import { Iceberg } from "./iceberg";
import { MoveProgress, MoveTopic } from "./move";
import { AddPartitions, Partitions } from "./partitions";
import { EmptyTopic } from "./truncate";

const MOVING_REFRESH_MS = 1000;
const TABS = [["records", "Records"], ["partitions", "Partitions"], ["groups", "Groups"], ["iceberg", "Iceberg"], ["configuration", "Configuration"]] as const;

function Summary({ topic: { name, partitions, configs }, stored }: { topic: Topic; stored: Stored[] }): VNode {
  if (isGenerated(name)) return <Notice>The broker generates this internal topic from the groups' state. It is not stored.</Notice>;
  const served = stored.filter(({ remaining }) => remaining === null);
  const [policy, retention] = [configs["cleanup.policy"], configs["retention.ms"]];
  const kept = retention == null ? "–" : (readable("retention.ms", retention) ?? `${retention} ms`);
  return (
    <div class="topic-stats">
      <Stats
        stats={[
          ["Records", count(sum(partitions.map(recordsOf)))],
          ["Size", bytes(served.length === partitions.length ? sum(served.map((place) => place.bytes)) : null)],
          ["Partitions", count(partitions.length)],
          ["Replicas", count(partitions.reduce((most, { replicas }) => Math.max(most, replicas.length), 0))],
          ["Storage class", configs[STORAGE_CLASS] ?? "–"],
          ["Retention", policy === "compact" ? "Compacted" : kept],
        ]}
      />
    </div>
  );
}

function Health({ topic: { partitions } }: { topic: Topic }): VNode {
  const offline = partitions.filter(({ leader }) => leader === null).length;
  const behind = partitions.filter(({ replicas, in_sync }) => in_sync.length < replicas.length).length;
  return (
    <>
      {behind > 0 && <Badge tone="warning">{count(behind)} under-replicated</Badge>}
      {offline > 0 && <Badge tone="bad">{count(offline)} offline</Badge>}
    </>
  );
}

/** Leads to the subject of the topic's values, if the registry has one that the user may see. */
function SchemaLink({ topic }: { topic: string }): VNode | null {
  const subject = `${topic}-value`;
  const versions = useQuery((signal) => get<number[]>(path`subjects/${subject}/versions`, {}, signal), [subject]);
  return versions.data ? <a class="button" href={href(["schemas", subject])}><Icon name="schemas" />Schema</a> : null;
}

function DeleteTopic({ topic: { name, partitions }, onClose }: { topic: Topic; onClose: () => void }): VNode {
  const records = sum(partitions.map(recordsOf));
  const submit = async (): Promise<void> => {
    await call("DELETE", path`api/v1/topics/${name}`);
    toast(`Deleted the topic ${name}.`);
    navigate(href(["topics"]));
  };
  return (
    <FormDialog title={`Delete ${name}`} action="Delete" confirm={name} onSubmit={submit} onClose={onClose}>
      <Notice tone="warning">
        This deletes the topic with {records === null ? "all records" : plural(records, "record")} in {plural(partitions.length, "partition")}. It
        can't be undone.
      </Notice>
    </FormDialog>
  );
}

function Tab({ tab, topic, stored, onChange }: { tab: string; topic: Topic; stored: Stored[]; onChange: () => void }): VNode {
  if (tab === "records") return <Records topic={topic.name} partitions={topic.partitions.length} />;
  if (tab === "partitions") return <Partitions topic={topic} stored={stored} onChange={onChange} />;
  if (tab === "groups") return <TopicGroups topic={topic.name} />;
  if (tab === "iceberg") return <Iceberg topic={topic.name} />;
  if (tab === "configuration") return <Configuration topic={topic.name} onChange={onChange} />;
  return <Card><Empty title="A topic has no such tab." /></Card>;
}

export function TopicPage({ name, tab }: { name: string; tab: string }): VNode {
  const [dialog, setDialog] = useState<"partitions" | "move" | "fork" | "empty" | "delete">();
  const { may_describe_cluster } = useSession();
  const [isMoving, setMoving] = useState(false);
  const topic = useQuery((signal) => get<Topic>(path`api/v1/topics/${name}`, { defaults: true }, signal), [name], { everyMs: REFRESH_MS });
  const everyMs = isMoving ? MOVING_REFRESH_MS : REFRESH_MS;
  const storage = useQuery((signal) => get<Stored[]>(path`api/v1/topics/${name}/storage`, {}, signal), [name], { everyMs });
  const stored = storage.data ?? [];
  const hasCopies = stored.some(({ remaining }) => remaining !== null);
  useEffect(() => setMoving(hasCopies), [hasCopies]);

  // A topic that someone else deleted must not stay on the screen.
  const shown = topic.error instanceof ApiError && topic.error.status === 404 ? undefined : topic.data;
  const close = (): void => setDialog(undefined);
  const reload = (): void => {
    topic.reload();
    storage.reload();
  };
  const actions = shown && !isGenerated(name) && (
    <>
      <SchemaLink topic={name} />
      <ChangeButton icon="plus" onClick={() => setDialog("partitions")}>Add partitions</ChangeButton>
      <ChangeButton onClick={() => setDialog("move")}>Move</ChangeButton>
      <ChangeButton onClick={() => setDialog("fork")}>Fork</ChangeButton>
      <ChangeButton kind="danger" onClick={() => setDialog("empty")}>Empty</ChangeButton>
      <ChangeButton kind="danger" icon="delete" onClick={() => setDialog("delete")}>Delete</ChangeButton>
    </>
  );
  return (
    <Page title={name} parent={["Topics", href(["topics"])]} badges={shown && <Health topic={shown} />} actions={actions}>
      <Loaded query={{ ...topic, data: shown }}>
        {(data) => (
          <>
            {storage.error && !topic.error && <Failure error={storage.error} retry={storage.reload} />}
            {may_describe_cluster && <MirroredNotice topic={name} />}
            <MoveProgress topic={data} stored={stored} />
            <Summary topic={data} stored={stored} />
            <Tabs label="Views of the topic" tabs={TABS.map(([each, title]) => [title, href(["topics", name, each]), each === tab])} />
            <Tab tab={tab} topic={data} stored={stored} onChange={reload} />
            {dialog === "partitions" && <AddPartitions topic={data} onChange={reload} onClose={close} />}
            {dialog === "move" && <MoveTopic topic={data} onChange={reload} onClose={close} />}
            {dialog === "fork" && <ForkTopic source={name} onClose={close} />}
            {dialog === "empty" && <EmptyTopic topic={name} onChange={reload} onClose={close} />}
            {dialog === "delete" && <DeleteTopic topic={data} onClose={close} />}
          </>
        )}
      </Loaded>
    </Page>
  );
}
