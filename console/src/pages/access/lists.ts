// The API's lists of users, roles, teams, rules and quotas.
import { type Parameters, get } from "../../core/api";
import { type Query, useQuery } from "../../core/query";
import { useParameter } from "../../core/router";
import type { Sent } from "../../core/schema";
import { splitPrincipal } from "./notation";

export type User = Sent<"User">;
export type ListedRole = Sent<"Role">;
export type Rule = Sent<"Rule", "literal">;
export type Quota = Sent<"Limits">;
export type Team = Sent<"Team">;

/** Whom a quota is for. `*` stands for each that has none of its own. */
export type Entity = Pick<Quota, "user" | "client" | "address">;

export type RateName = "produce" | "fetch" | "requests" | "mutations" | "connections";
export type Amount = "partitions" | "stored_bytes" | "groups" | "schemas" | "producers";

type Lists = Sent<"Teams"> & Sent<"Users"> & Sent<"Roles"> & Sent<"Rules", "literal"> & Sent<"Quotas">;
type Entries = { [K in Exclude<keyof Lists, "next">]: Lists[K][number] };
type ListPage<K extends keyof Entries> = Record<K, Entries[K][]> & Pick<Lists, "next">;

export const REFRESH_MS = 10_000;

/** The page of a list that the URL's `search` and `after` name. */
export function useList<K extends keyof Entries>(list: K, filter: Parameters = {}): Query<ListPage<K>> {
  const query = { search: useParameter("search") || null, after: useParameter("after") || null, ...filter };
  const load = (signal: AbortSignal): Promise<ListPage<K>> => get(`api/v1/${list}`, query, signal);
  return useQuery(load, Object.values(query), { keepPrevious: true, everyMs: REFRESH_MS });
}

/** Whether one of the entries that `search` finds is the one that is meant. The API replaces entries without asking. */
export async function exists<K extends keyof Entries>(list: K, search: string, isMeant: (entry: Entries[K]) => boolean): Promise<boolean> {
  let after: string | null = null;
  do {
    const page: ListPage<K> = await get(`api/v1/${list}`, { search, after, limit: 1000 });
    const entries: Entries[K][] = page[list];
    if (entries.some(isMeant)) return true;
    after = page.next;
  } while (after !== null);
  return false;
}

/** The principals of the users or roles whose names contain the typed text. They are only suggestions, so a failure shows none. */
export function usePrincipals(typed: string): string[] {
  const [type, search] = splitPrincipal(typed);
  const load = async (signal: AbortSignal): Promise<string[]> => {
    // Only the identity provider knows the groups.
    if (type === "Group") return [];
    const list = type === "Role" ? "roles" : "users";
    const page = await get<ListPage<typeof list>>(`api/v1/${list}`, { search, limit: 20 }, signal);
    return page[list].map(({ name }) => `${type}:${name}`);
  };
  return useQuery(load, [type, search], { keepPrevious: true }).data ?? [];
}
