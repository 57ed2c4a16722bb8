// Text that comes from users. It is never markup, and can't hide or reorder what stands around it.
import type { VNode } from "preact";
import { indentedTokens } from "../core/json";
import { Button } from "./button";
import { toast } from "./toast";

/** Longer JSON is indented, but not coloured: each token would be an element. */
const COLOURED_TOKENS_MAX = 5000;

/** Control characters, and those that change the direction of text, as escapes. Tabs and line breaks stay. */
export function visible(text: string): string {
  const escape = (character: string): string => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return text.replace(/(?![\t\n\r])[\p{Cc}\u200b\u200e\u200f\u202a-\u202e\u2066-\u2069\ufeff]/gu, escape);
}

/** A name or a value. Null and the empty text are marked, each in its own way. */
export function Text({ value }: { value: string | null }): VNode {
  if (value === null || value === "") return <span class="absent">{value === null ? "null" : "empty"}</span>;
  return <bdi>{visible(value)}</bdi>;
}

export function CopyButton({ text, label = "Copy" }: { text: string; label?: string }): VNode {
  const copy = async (): Promise<void> => {
    try {
      await navigator.clipboard.writeText(text);
      toast("Copied.");
    } catch {
      toast("The browser allows copying only by HTTPS or on localhost. Select the text instead.", "bad");
    }
  };
  return <Button kind="quiet" icon="copy" label={label} onClick={() => void copy()} />;
}

/** A block of text. With `json`, JSON is indented and coloured. The caller bounds the length. */
export function Code({ text, json = false, label }: { text: string; json?: boolean; label: string }): VNode {
  const tokens = json ? indentedTokens(text) : null;
  const content =
    tokens && tokens.length <= COLOURED_TOKENS_MAX
      ? tokens.map(([kind, token]) => (kind === "punctuation" ? token : <span class={`token-${kind}`}>{visible(token)}</span>))
      : visible(tokens?.map(([, token]) => token).join("") ?? text);
  return (
    <div class="code">
      <pre tabIndex={0} role="group" aria-label={label}>{content}</pre>
      <CopyButton text={text} />
    </div>
  );
}
