// A subject's compatibility level.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { call, path } from "../../core/api";
import { FormDialog } from "../../ui/dialog";
import { Select } from "../../ui/fields";
import { toast } from "../../ui/toast";

/** "" removes the subject's own level. */
const MEANINGS: Record<string, string> = {
  BACKWARD: "A new schema must read records of the latest version.",
  BACKWARD_TRANSITIVE: "A new schema must read records of all versions.",
  FORWARD: "The latest version must read records of a new schema.",
  FORWARD_TRANSITIVE: "All versions must read records of a new schema.",
  FULL: "A new schema and the latest version must read each other's records.",
  FULL_TRANSITIVE: "A new schema and all versions must read each other's records.",
  NONE: "Any schema is accepted, even if consumers can't read its records.",
  "": "The subject follows the level of its context, or of the registry.",
};

export function LevelDialog(props: { subject: string; level: string; onChanged: () => void; onClose: () => void }): VNode {
  const [level, setLevel] = useState(props.level);
  const save = async (): Promise<void> => {
    await call("PUT", path`config/${props.subject}`, { body: { compatibility: level || null } });
    toast("The compatibility level is changed.");
    props.onChanged();
  };
  const options = Object.keys(MEANINGS).map((name): [string, string] => [name, name || "The registry's default"]);
  return (
    <FormDialog title="Change the compatibility level" action="Save" onSubmit={save} onClose={props.onClose}>
      <Select label="Level" hint={MEANINGS[level]} value={level} options={options} onChange={setLevel} />
    </FormDialog>
  );
}
