// Deleting a version or a subject: softly at first, and permanently what is soft-deleted.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { call, path } from "../../core/api";
import { ChangeButton } from "../../ui/button";
import { FormDialog } from "../../ui/dialog";
import { toast } from "../../ui/toast";

interface DeleteProps {
  subject: string;
  /** Without it, all versions. */
  version?: number;
  permanent: boolean;
  onDeleted: () => void;
}

export function Delete({ subject, version, permanent, onDeleted }: DeleteProps): VNode {
  const [isOpen, setOpen] = useState(false);
  const what = version === undefined ? "subject" : `version ${version}`;
  const title = `Delete ${what}${permanent ? " permanently" : ""}`;
  const submit = async (): Promise<void> => {
    await call("DELETE", version === undefined ? path`subjects/${subject}` : path`subjects/${subject}/versions/${version}`, { query: { permanent } });
    toast(`${version === undefined ? "The subject" : `Version ${version}`} is deleted.`);
    onDeleted();
  };
  return (
    <>
      <ChangeButton kind="danger" icon="delete" onClick={() => setOpen(true)}>{title}</ChangeButton>
      {isOpen && (
        <FormDialog title={title} action="Delete" confirm={subject} onSubmit={submit} onClose={() => setOpen(false)}>
          <p>
            {permanent
              ? "This can't be undone. Records that name a deleted schema can't be decoded any more, unless another subject has it, too."
              : "Deleted versions don't count for compatibility or validation. Consumers can still fetch their schemas by id, until you delete them permanently."}
          </p>
        </FormDialog>
      )}
    </>
  );
}
