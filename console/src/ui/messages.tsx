// The broker's warnings and obstacles. There may be one for each of thousands of topics.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { count, sentence } from "../core/format";
import { Button } from "./button";
import { Notice, type Tone } from "./layout";
import { Text } from "./text";

const FOLDED_MAX = 5;

export function Messages({ tone = "warning", title, messages }: { tone?: Tone; title: string; messages: string[] }): VNode | null {
  const [isOpen, setOpen] = useState(false);
  if (messages.length === 0) return null;
  const toggle = <Button onClick={() => setOpen(!isOpen)}>{isOpen ? "Show fewer" : `Show all ${count(messages.length)}`}</Button>;
  return (
    <Notice tone={tone} title={title} actions={messages.length > FOLDED_MAX && toggle}>
      <ul class={isOpen ? "messages" : undefined} tabIndex={isOpen ? 0 : undefined} aria-label={title}>
        {(isOpen ? messages : messages.slice(0, FOLDED_MAX)).map((message, index) => <li key={index}><Text value={sentence(message)} /></li>)}
      </ul>
    </Notice>
  );
}
