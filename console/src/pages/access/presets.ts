// Turns the form for new rules into rules.
import type { Rule } from "./lists";
import { type Kind, joinResource, operationsOf, splitPrincipal, toPrincipal } from "./notation";

export interface Draft {
  preset: "produce" | "consume" | "cluster" | "custom";
  principal: string;
  /** Empty for any. */
  host: string;
  topic: string;
  group: string;
  transactionalId: string;
  mayCreate: boolean;
  mayRead: boolean;
  /** These four are for `custom`. */
  permission: "allow" | "deny";
  kind: Kind;
  name: string;
  operations: string[];
}

export const EMPTY_DRAFT: Draft = {
  preset: "produce", principal: "", host: "", topic: "", group: "", transactionalId: "", mayCreate: false, mayRead: false,
  permission: "allow", kind: "topic", name: "", operations: [],
};

/** A resource's type and name, and the operations on it. */
type Grant = [Kind, string, string[]];

function grants(draft: Draft): Grant[] {
  switch (draft.preset) {
    case "produce": {
      const topic: Grant = ["topic", draft.topic, draft.mayCreate ? ["write", "create"] : ["write"]];
      return draft.transactionalId.trim() ? [topic, ["transactionalid", draft.transactionalId, ["write"]]] : [topic];
    }
    case "consume":
      return [["topic", draft.topic, ["read"]], ["group", draft.group, ["read"]]];
    case "cluster": {
      const view = ["describe", "describeconfigs"];
      return [["cluster", "", view], ["topic", "*", draft.mayRead ? [...view, "read"] : view], ["group", "*", view]];
    }
    case "custom":
      return [[draft.kind, draft.name, ["all", ...operationsOf(draft.kind)].filter((each) => draft.operations.includes(each))]];
  }
}

/** None while something is missing. */
export function rulesOf(draft: Draft): Rule[] {
  const [principal, host, all] = [toPrincipal(draft.principal), draft.host.trim() || "*", grants(draft)];
  if (!splitPrincipal(principal)[1] || all.some(([kind, name]) => kind !== "cluster" && !name.trim())) return [];
  const permission = draft.preset === "custom" ? draft.permission : "allow";
  return all.flatMap(([kind, name, operations]) =>
    operations.map((operation) => ({ principal, permission, operation, resource: joinResource(kind, name.trim()), host })),
  );
}
