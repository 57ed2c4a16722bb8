// What stands in the place of data: loading, nothing there, an error.
import type { ComponentChildren, VNode } from "preact";
import { ApiError } from "../core/api";
import { sentence } from "../core/format";
import type { Query } from "../core/query";
import { Button } from "./button";
import { Icon, type IconName } from "./icon";
import { Notice } from "./layout";
import { visible } from "./text";

export function Loading(): VNode {
  return <div class="loading" role="status"><span class="spinner" />Loading…</div>;
}

export function Empty({ icon = "search", title, children }: { icon?: IconName; title: string; children?: ComponentChildren }): VNode {
  return (
    <div class="empty">
      <Icon name={icon} />
      <strong>{title}</strong>
      {children && <div>{children}</div>}
    </div>
  );
}

export function Failure({ error, retry }: { error: Error; retry?: () => void }): VNode {
  const status = error instanceof ApiError ? error.status : undefined;
  const title = status === 401 || status === 403 ? "Not allowed" : status === 404 ? "Not found" : undefined;
  return (
    <Notice tone="bad" title={title} actions={retry && !title && <Button icon="refresh" onClick={retry}>Try again</Button>}>
      {visible(sentence(error.message))}
    </Notice>
  );
}

/** Shows a query's data, or its state. After a failed refresh, the last data stays below the error. */
export function Loaded<T>({ query, children }: { query: Query<T>; children: (data: T) => ComponentChildren }): VNode {
  const { data, error, reload } = query;
  // The banner above all pages says that the broker is gone.
  const isKnown = data !== undefined && error instanceof ApiError && error.status === 0;
  return (
    <>
      {error && !isKnown && <Failure error={error} retry={reload} />}
      {data === undefined ? !error && <Loading /> : children(data)}
    </>
  );
}
