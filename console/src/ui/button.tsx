// Buttons.
import type { ComponentChildren, VNode } from "preact";
import { useSession } from "../core/session";
import { Icon, type IconName } from "./icon";

export interface ButtonProps {
  kind?: "plain" | "primary" | "danger" | "quiet";
  icon?: IconName;
  /** The accessible name, where the text is missing or does not say enough. */
  label?: string;
  submit?: boolean;
  disabled?: boolean;
  onClick?: () => void;
  children?: ComponentChildren;
}

export function Button({ kind = "plain", icon, label, submit, disabled, onClick, children }: ButtonProps): VNode {
  return (
    <button class={`button ${kind}`} type={submit ? "submit" : "button"} aria-label={label} title={label} disabled={disabled} onClick={onClick}>
      {icon && <Icon name={icon} />}
      {children}
    </button>
  );
}

/** A button that leads to a change. A read-only console has none. */
export function ChangeButton(props: ButtonProps): VNode | null {
  return useSession().read_only ? null : <Button {...props} />;
}

/** One of a few choices, side by side. */
export function Segments<T extends string>(props: { label: string; value: T; options: [T, string][]; onChange: (value: T) => void }): VNode {
  return (
    <div class="segments" role="group" aria-label={props.label}>
      {props.options.map(([value, text]) => (
        <button key={value} type="button" aria-pressed={value === props.value} onClick={() => props.onChange(value)}>{text}</button>
      ))}
    </div>
  );
}
