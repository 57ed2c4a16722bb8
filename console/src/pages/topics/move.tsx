// Moving a topic to another storage class: the dialog, and the progress.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { bytes, count, plural } from "../../core/format";
import { FormDialog } from "../../ui/dialog";
import { Select } from "../../ui/fields";
import { Notice } from "../../ui/layout";
import { Loaded } from "../../ui/states";
import { toast } from "../../ui/toast";
import { STORAGE_CLASS, type Stored, type Topic, configure, sum, useStorageClasses } from "./api";

export function MemoryWarning(): VNode {
  return <Notice tone="warning">Records in memory are lost at the next restart of the broker.</Notice>;
}

export function MoveTopic({ topic, onChange, onClose }: { topic: Topic; onChange: () => void; onClose: () => void }): VNode {
  const classes = useStorageClasses();
  const [chosen, setChosen] = useState<string>();
  const [current] = useState(topic.configs[STORAGE_CLASS]);
  const others = classes.data?.filter((name) => name !== current) ?? [];
  const target = chosen ?? others[0];
  const submit = async (): Promise<void> => {
    if (target === undefined) return;
    await configure(topic.name, { [STORAGE_CLASS]: target });
    toast(`The topic moves to ${target}.`);
    onChange();
  };
  const confirm = target === "memory" ? topic.name : undefined;
  return (
    <FormDialog title={`Move ${topic.name}`} action="Move" disabled={!target} confirm={confirm} onSubmit={submit} onClose={onClose}>
      <p class="muted">
        The topic moves with its records, offsets and groups while clients use it. Both stores need space for it until then. To stop a move,
        move it back.
      </p>
      <Loaded query={classes}>
        {() =>
          target === undefined ? (
            <Notice>This broker has no other storage class. The configuration <code>store.log</code> adds stores.</Notice>
          ) : (
            <Select
              label="New storage class"
              hint={current && `It is ${current} now.`}
              value={target}
              onChange={setChosen}
              options={others.map((name) => [name, name])}
            />
          )
        }
      </Loaded>
      {target === "memory" && <MemoryWarning />}
    </FormDialog>
  );
}

/** Shown for as long as a partition moves, whoever began the move. */
export function MoveProgress({ topic, stored }: { topic: Topic; stored: Stored[] }): VNode | null {
  const copies = stored.filter(({ remaining }) => remaining !== null);
  if (copies.length === 0) return null;
  const moving = new Set(copies.map(({ partition }) => partition));
  const size = (places: Stored[]): number => Number(sum(places.map((place) => place.bytes)));
  const served = stored.filter(({ remaining }) => remaining === null);
  const total = size(served);
  const done = Math.min(total, size(copies) + size(served.filter(({ partition }) => !moving.has(partition))));
  return (
    <div class="topic-move">
      <Notice title={`Moving to ${topic.configs[STORAGE_CLASS] ?? "another store"}`}>
        {count(topic.partitions.length - moving.size)} of {plural(topic.partitions.length, "partition")} moved, {bytes(done)} of {bytes(total)}{" "}
        copied, {plural(sum(copies.map(({ remaining }) => remaining)) ?? 0, "record")} to go.
        <progress aria-label="Progress of the move" max={Math.max(total, 1)} value={done} />
      </Notice>
    </div>
  );
}
