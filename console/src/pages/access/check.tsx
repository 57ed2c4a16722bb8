// "May this user do that?" The broker's authorizer decides. The question is in the URL.
import type { ComponentChildren, VNode } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { call } from "../../core/api";
import { useQuery } from "../../core/query";
import { href, setParameters, useRoute } from "../../core/router";
import type { Sent } from "../../core/schema";
import { Button } from "../../ui/button";
import { Input, Select } from "../../ui/fields";
import { Badge, Card, Notice } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { Text } from "../../ui/text";
import { type Rule, usePrincipals } from "./lists";
import { KIND_OPTIONS, type Kind, joinResource, kindTitle, operationTitle, operationsOf, splitLines, splitResource, toPrincipal } from "./notation";
import { Rules } from "./rules";

interface Question {
  principal: string;
  /** One name on each line. */
  groups: string;
  operation: string;
  resource: string;
  /** Empty for the caller's address. */
  host: string;
}

type Result = Sent<"AclCheckResult", "literal">;

function explanation({ allowed, reason, rules }: Result, operation: string): ComponentChildren {
  switch (reason) {
    case "no_authorizer":
      return allowed ? "This cluster has no authorizer, so every client may." : "This cluster has no authorizer, and only brokers may do this.";
    case "super_user":
      return <>The rules do not allow it, but the user or one of its groups or roles is in <code>super.users</code>.</>;
    case "deny_rule":
      return "A rule denies it, which overrides all that allow it.";
    case "allow_rule":
      if (rules.some((rule) => [operation, "all"].includes(rule.operation))) return "A rule allows it.";
      return `A rule allows ${operationTitle(rules[0]?.operation ?? "")}, which implies ${operationTitle(operation)}.`;
    case "no_rule":
      return "No rule allows it.";
    case "allow_everyone":
      return <>No rule names this resource, and <code>allow.everyone.if.no.acl.found</code> is set.</>;
    case "unknown":
      return "The rules changed during the check. Check again.";
  }
}

function Verdict({ question, result }: { question: Question; result: Result }): VNode {
  const [kind, name] = splitResource(question.resource);
  const rules = <a class="button" href={href(["access", "acls"], { principal: question.principal })}>Rules of this user</a>;
  const roles = result.roles.map((role, index) => <>{index > 0 && ", "}<a href={href(["access", "roles", role])}><Text value={role} /></a></>);
  const deciding = ["allow_rule", "deny_rule"].includes(result.reason) ? result.rules[0] : undefined;
  const mark = (rule: Rule): VNode => <>{rule === deciding && <Badge tone="info">Decides</Badge>}</>;
  return (
    <>
      <Notice tone={result.allowed ? "good" : "bad"} title={result.allowed ? "Allowed" : "Denied"} actions={result.reason !== "no_authorizer" && rules}>
        <p>
          <strong><Text value={question.principal} /></strong> {result.allowed ? "has" : "lacks"} the right {operationTitle(question.operation)} on
          the {kindTitle(kind).toLowerCase()} {name && <strong><Text value={name} /></strong>} when connecting from {result.host}.
        </p>
        <p>{explanation(result, question.operation)}</p>
        {roles.length > 0 && <p>Roles: {roles}</p>}
      </Notice>
      {!result.allowed && kind === "topic" && ["create", "delete"].includes(question.operation) && (
        <Notice actions={<a class="button" href={href(["access", "check"], { ...question, resource: "cluster" })}>Check the cluster</a>}>
          {operationTitle(question.operation)} on the cluster also suffices, for every topic.
        </Notice>
      )}
      {result.rules.length > 0 && <Card flush title="Matching rules"><Rules label="Matching rules" rules={result.rules} actions={mark} /></Card>}
    </>
  );
}

function QuestionForm({ asked, onAsk }: { asked: Question; onAsk: (question: Question) => void }): VNode {
  const [draft, setDraft] = useState(asked);
  useLayoutEffect(() => setDraft(asked), Object.values(asked));
  const change = (changes: Partial<Question>): void => setDraft((before) => ({ ...before, ...changes }));
  const principals = usePrincipals(draft.principal);
  const [kind, name] = splitResource(draft.resource);
  const operations = [...new Set([...operationsOf(kind), draft.operation])].map((each): [string, string] => [each, operationTitle(each)]);
  const changeKind = (chosen: Kind): void => {
    const offered = operationsOf(chosen);
    change({ resource: joinResource(chosen, name), operation: offered.includes(draft.operation) ? draft.operation : offered[0] });
  };
  const submit = (event: Event): void => {
    event.preventDefault();
    onAsk({ ...draft, principal: toPrincipal(draft.principal), resource: joinResource(kind, name.trim()), host: draft.host.trim() });
  };
  return (
    <form class="stack" onSubmit={submit}>
      <div class="columns access-question">
        <Input label="Principal" required placeholder="User:alice" suggestions={principals} value={draft.principal} onChange={(principal) => change({ principal })} />
        <Select label="Resource type" options={KIND_OPTIONS} value={kind} onChange={changeKind} />
        <Input label="Name" required disabled={kind === "cluster"} value={name} onChange={(text) => change({ resource: joinResource(kind, text) })} />
        <Select label="Operation" options={operations} value={draft.operation} onChange={(operation) => change({ operation })} />
        <Input label="Host" placeholder="Your IP address" value={draft.host} onChange={(host) => change({ host })} />
      </div>
      <Input
        label="Groups of the user"
        rows={2}
        hint="One name on each line, as in the user's token. The broker does not store the groups of a user."
        value={draft.groups}
        onChange={(groups) => change({ groups })}
      />
      <div class="row">
        <Button submit kind="primary">Check</Button>
        <small>A producer needs Write on its topic. A consumer needs Read on its topic and on its group.</small>
      </div>
    </form>
  );
}

export function Check(): VNode {
  const { query: url } = useRoute();
  const part = (name: keyof Question): string => url.get(name) ?? "";
  const question = { principal: part("principal"), groups: part("groups"), operation: part("operation") || "read", resource: part("resource"), host: part("host") };
  const isComplete = question.principal !== "" && question.resource !== "";
  const groups = splitLines(question.groups).map((name) => name.replace(/^Group:/, ""));
  const load = async (signal: AbortSignal): Promise<Result | null> =>
    isComplete ? call<Result>("POST", "api/v1/acls/check", { body: { ...question, groups, host: question.host || null }, signal }) : null;
  const query = useQuery(load, Object.values(question));
  const ask = (asked: Question): void => {
    setParameters({ ...asked }, true);
    query.reload();
  };
  const empty = <Card><Empty icon="access" title="Nothing checked yet.">The broker's authorizer gives the verdict, as it would for a real client.</Empty></Card>;
  return (
    <>
      <Card title="May this user do that?"><QuestionForm asked={question} onAsk={ask} /></Card>
      <div class="stack" aria-live="polite">
        <Loaded query={query}>{(result) => (result ? <Verdict question={question} result={result} /> : empty)}</Loaded>
      </div>
    </>
  );
}
