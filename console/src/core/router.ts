// Each view has a URL: `#/topics/orders/records?partition=0`. Behind the `#` it needs no route on the broker or on a proxy.
import { type Parameters, queryText } from "./api";
import { Store, useStore } from "./store";

export interface Route {
  segments: string[];
  query: URLSearchParams;
}

function decoded(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

function current(): Route {
  const [, path = "", query = ""] = /^#?\/?([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  return { segments: path.split("/").filter(Boolean).map(decoded), query: new URLSearchParams(query) };
}

const route = new Store(current());
addEventListener("hashchange", () => route.set(current()));

export function useRoute(): Route {
  return useStore(route);
}

export function href(segments: (string | number)[], query?: Parameters): string {
  return `#/${segments.map(encodeURIComponent).join("/")}${queryText(query)}`;
}

export function navigate(target: string): void {
  location.hash = target;
}

/** Changes some parameters of the URL. Null and "" remove one. With `push`, the browser's Back undoes it. */
export function setParameters(changes: Parameters, push = false): void {
  const { segments, query } = current();
  const merged = Object.entries({ ...Object.fromEntries(query), ...changes }).filter(([, value]) => value !== "");
  history[push ? "pushState" : "replaceState"](null, "", href(segments, Object.fromEntries(merged)));
  route.set(current());
}

/** A parameter of the URL; "" if it is missing. */
export function useParameter(name: string): string {
  return useRoute().query.get(name) ?? "";
}
