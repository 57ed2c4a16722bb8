// Modal dialogs. One is open for as long as it is rendered. The browser keeps the focus inside, and Escape closes it.
import type { ComponentChildren, VNode } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { toError } from "../core/api";
import { useSession } from "../core/session";
import { Button } from "./button";
import { Input } from "./fields";
import { Failure } from "./states";
import { Text, visible } from "./text";

interface DialogProps {
  title: string;
  wide?: boolean;
  onClose: () => void;
  children?: ComponentChildren;
}

export function Dialog({ title, wide, onClose, children }: DialogProps): VNode {
  const element = useRef<HTMLDialogElement>(null);
  const id = useId();
  useLayoutEffect(() => {
    const [dialog, opener] = [element.current, document.activeElement];
    dialog?.showModal();
    dialog?.querySelector<HTMLElement>("form :is(input, textarea, select):enabled")?.focus();
    return () => {
      dialog?.close();
      if (opener instanceof HTMLElement) opener.focus();
    };
  }, []);
  const cancel = (event: Event): void => {
    // A file chooser's event of the same name bubbles.
    if (event.target === element.current) onClose();
  };
  return (
    <dialog ref={element} class={wide ? "wide" : undefined} aria-labelledby={id} onCancel={cancel}>
      <div class="dialog-head">
        <h2 id={id}><Text value={title} /></h2>
        <Button kind="quiet" icon="close" label="Close" onClick={onClose} />
      </div>
      <div class="dialog-body">{children}</div>
    </dialog>
  );
}

interface FormProps extends DialogProps {
  /** The text of the button. */
  action: string;
  /** What it throws is shown. The dialog closes after it, unless it returns false. */
  onSubmit: () => Promise<unknown>;
  disabled?: boolean;
  /** Makes the step destructive: the dialog names the cluster, and the user has to type this name. */
  confirm?: string;
  /** Said while `onSubmit` runs, if that may take long. */
  busyText?: string;
  /** Other ways on, such as a step back. They stand before Cancel. */
  buttons?: ComponentChildren;
  /** Replaces "Cancel" once there is nothing left to cancel. */
  closeText?: string;
}

export function FormDialog({ action, onSubmit, disabled, confirm, busyText, buttons, closeText = "Cancel", children, ...dialog }: FormProps): VNode {
  const { cluster } = useSession();
  const [error, setError] = useState<Error>();
  const [isBusy, setBusy] = useState(false);
  const [typed, setTyped] = useState("");
  const footer = useRef<HTMLDivElement>(null);
  // In a long form, the error would be out of view.
  useLayoutEffect(() => void (error && footer.current?.scrollIntoView({ block: "nearest" })), [error]);
  // Nobody can type a control character, so the name counts as it is shown.
  const expected = confirm === undefined ? undefined : visible(confirm).replace(/[\t\r\n]/g, " ");
  const isBlocked = isBusy || disabled === true || (expected !== undefined && typed.trim() !== expected.trim());
  const submit = async (event: Event): Promise<void> => {
    event.preventDefault();
    if (isBlocked) return;
    setBusy(true);
    setError(undefined);
    try {
      if ((await onSubmit()) !== false) dialog.onClose();
    } catch (thrown) {
      setError(toError(thrown));
    }
    setBusy(false);
  };
  return (
    <Dialog {...dialog}>
      <form class="stack" onSubmit={(event) => void submit(event)}>
        {children}
        {expected !== undefined && cluster !== null && <p>Cluster: <b><Text value={cluster} /></b></p>}
        {expected !== undefined && <Input label="Type the name to confirm" hint={<code>{expected}</code>} value={typed} onChange={setTyped} />}
        {error && <Failure error={error} />}
        <div ref={footer} class="row end">
          {busyText && <span class="row muted busy" role="status">{isBusy && <><span class="spinner" />{busyText}</>}</span>}
          {!isBusy && buttons}
          <Button onClick={dialog.onClose}>{closeText}</Button>
          <Button submit kind={confirm === undefined ? "primary" : "danger"} disabled={isBlocked}>{action}</Button>
        </div>
      </form>
    </Dialog>
  );
}
