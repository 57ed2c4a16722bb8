// The changes that a group's page offers. Each needs a name typed.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { call, path } from "../../core/api";
import { plural } from "../../core/format";
import { href, navigate } from "../../core/router";
import { FormDialog } from "../../ui/dialog";
import { Select } from "../../ui/fields";
import { Notice } from "../../ui/layout";
import { toast } from "../../ui/toast";
import type { Group, Transaction } from "./api";
import { committedTopics } from "./model";
import { ResetDialog } from "./reset";

interface Abort {
  kind: "abort";
  topic: string;
  partition: number;
  transaction: Transaction;
}

export type Change = { kind: "delete" } | { kind: "delete offsets"; topic?: string } | { kind: "reset"; topic?: string; partition?: number } | Abort;

interface Props {
  name: string;
  /** Undefined while it can't be loaded. */
  group: Group | undefined;
  onClose: () => void;
}

function DeleteGroup({ name, group, onClose }: Props): VNode {
  const members = group?.members.length ?? 0;
  const submit = async (): Promise<void> => {
    await call("DELETE", path`api/v1/groups/${name}`);
    toast("The group is deleted.");
    navigate(href(["groups"]));
  };
  return (
    <FormDialog title="Delete group" action="Delete" confirm={name} disabled={members > 0} onSubmit={submit} onClose={onClose}>
      <p>This deletes the group and all its offsets. The records stay.</p>
      {members > 0 && <Notice tone="warning">The group has {plural(members, "member")}. Stop its consumers first.</Notice>}
    </FormDialog>
  );
}

function DeleteOffsets({ name, group, onClose, topic: first }: Props & { topic?: string }): VNode {
  const [topics] = useState(first === undefined ? (group ? committedTopics(group) : []) : [first]);
  const [topic, setTopic] = useState(topics[0] ?? "");
  const submit = async (): Promise<void> => {
    await call("DELETE", path`api/v1/groups/${name}/offsets/${topic}`);
    toast("The offsets are deleted.");
  };
  return (
    <FormDialog title="Delete offsets" action="Delete" confirm={name} onSubmit={submit} onClose={onClose}>
      <p>
        The group forgets how far it is in all partitions of this topic.{" "}
        {group?.kind === "share" ? "It must have no members." : "No member may subscribe to the topic."}
      </p>
      <Select label="Topic" value={topic} onChange={setTopic} options={topics.map((each) => [each, each])} />
    </FormDialog>
  );
}

function AbortTransaction({ change: { topic, partition, transaction }, onClose }: { change: Abort; onClose: () => void }): VNode {
  const { id, producer, offset } = transaction;
  const submit = async (): Promise<void> => {
    await call("POST", "api/v1/transactions/abort", { body: { topic, partition, producer, offset } });
    toast("The transaction is aborted.");
  };
  return (
    <FormDialog title="Abort transaction" action="Abort" confirm={id ?? String(producer)} onSubmit={submit} onClose={onClose}>
      <p>
        Consumers with <code>read_committed</code> will never get its records, in any partition. Its producer is fenced, and has to be started anew.
      </p>
    </FormDialog>
  );
}

export function ChangeDialog({ change, ...props }: Props & { change: Change }): VNode {
  switch (change.kind) {
    case "delete":
      return <DeleteGroup {...props} />;
    case "delete offsets":
      return <DeleteOffsets {...props} topic={change.topic} />;
    case "reset":
      return <ResetDialog {...props} topic={change.topic} partition={change.partition} />;
    case "abort":
      return <AbortTransaction change={change} onClose={props.onClose} />;
  }
}
