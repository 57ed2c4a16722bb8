// The frame of a page, and the boxes on it.
import type { ComponentChildren, VNode } from "preact";
import { useEffect } from "preact/hooks";
import { useSession } from "../core/session";
import { Icon } from "./icon";
import { Text, visible } from "./text";

export type Tone = "neutral" | "good" | "warning" | "bad" | "info";

interface PageProps {
  title: string;
  /** The page above: its title and its URL. */
  parent?: [string, string];
  /** Beside the title, such as a state. */
  badges?: ComponentChildren;
  actions?: ComponentChildren;
  children: ComponentChildren;
}

export function Page({ title, parent, badges, actions, children }: PageProps): VNode {
  const { cluster } = useSession();
  useEffect(() => void (document.title = visible([title, cluster, "Klamm"].filter(Boolean).join(" · "))), [title, cluster]);
  return (
    <div class="page">
      <div class="page-head">
        <div class="page-title">
          {parent && <a class="parent" href={parent[1]}>{parent[0]}</a>}
          <h1><Text value={title} /></h1>
          {badges}
        </div>
        <div class="row">{actions}</div>
      </div>
      {children}
    </div>
  );
}

/** Links to the views of one page: text, URL, and whether it is shown. */
export function Tabs({ label, tabs }: { label: string; tabs: [string, string, boolean][] }): VNode {
  return (
    <nav class="tabs" aria-label={label}>
      {tabs.map(([text, url, isCurrent]) => <a key={text} href={url} aria-current={isCurrent ? "page" : undefined}>{text}</a>)}
    </nav>
  );
}

/** A box. `flush` is for a table that reaches its edges. */
export function Card(props: { title?: string; actions?: ComponentChildren; flush?: boolean; children: ComponentChildren }): VNode {
  return (
    <section class="card">
      {(props.title ?? props.actions) && (
        <div class="card-head">
          {props.title && <h2>{props.title}</h2>}
          {props.actions && <div class="row">{props.actions}</div>}
        </div>
      )}
      <div class={props.flush ? undefined : "card-body"}>{props.children}</div>
    </section>
  );
}

/** Numbers in a row: name, value, and a remark below it. */
export function Stats({ stats }: { stats: [string, ComponentChildren, ComponentChildren?][] }): VNode {
  return (
    <dl class="stats">
      {stats.map(([name, value, remark]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}{remark && <small>{remark}</small>}</dd>
        </div>
      ))}
    </dl>
  );
}

export function Badge({ tone = "neutral", children }: { tone?: Tone; children: ComponentChildren }): VNode {
  return <span class={`badge ${tone}`}>{children}</span>;
}

/** A message in the flow of the page. A bad one is announced. */
export function Notice(props: { tone?: Tone; title?: ComponentChildren; actions?: ComponentChildren; children?: ComponentChildren }): VNode {
  const { tone = "info" } = props;
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : undefined}>
      <Icon name={tone === "good" ? "check" : tone === "warning" || tone === "bad" ? "warning" : "info"} />
      <div class="notice-text">
        {props.title && <strong>{props.title}</strong>}
        {props.children && <div>{props.children}</div>}
      </div>
      {props.actions && <div class="row">{props.actions}</div>}
    </div>
  );
}
