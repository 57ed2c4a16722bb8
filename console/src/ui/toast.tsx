// Short messages about what was just done.
import type { VNode } from "preact";
import { Store, useStore } from "../core/store";
import { Icon } from "./icon";

const SHOWN_MS = 6000;

const latest = new Store<{ text: string; tone: "good" | "bad" } | null>(null);

export function toast(text: string, tone: "good" | "bad" = "good"): void {
  const message = { text, tone };
  latest.set(message);
  setTimeout(() => latest.value === message && latest.set(null), SHOWN_MS);
}

export function Toasts(): VNode {
  const message = useStore(latest);
  return (
    <div class="toasts" role="status">
      {message && (
        <div class={`toast ${message.tone}`}>
          <Icon name={message.tone === "good" ? "check" : "warning"} />
          {message.text}
        </div>
      )}
    </div>
  );
}
