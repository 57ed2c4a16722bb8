// A table of ACL rules.
import type { ComponentChildren, VNode } from "preact";
import { Badge } from "../../ui/layout";
import { type Column, Table } from "../../ui/table";
import { Text } from "../../ui/text";
import type { Rule } from "./lists";
import { kindTitle, operationTitle, splitResource } from "./notation";

function Resource({ rule: { resource, literal } }: { rule: Rule }): VNode {
  const [kind, name] = splitResource(resource);
  if (kind === "cluster") return <>Cluster</>;
  return (
    <>
      <span class="muted">{kindTitle(kind)}</span> <Text value={name} /> {name.endsWith("*") && <Badge>{name === "*" ? "all" : literal ? "literal" : "prefix"}</Badge>}
    </>
  );
}

const COLUMNS: Column<Rule>[] = [
  { title: "Principal", cell: ({ principal }) => <span class="access-name"><Text value={principal} /> {principal === "User:*" && <Badge>everyone</Badge>}</span> },
  { title: "Permission", cell: ({ permission }) => (permission === "deny" ? <Badge tone="bad">Deny</Badge> : <Badge tone="good">Allow</Badge>) },
  { title: "Operation", cell: ({ operation }) => operationTitle(operation) },
  { title: "Resource", kind: "wide", cell: (rule) => <Resource rule={rule} /> },
  { title: "Host", cell: ({ host }) => (host === "*" ? <span class="muted">any</span> : <span class="access-name"><Text value={host} /></span>) },
];

export function Rules({ label, rules, empty, actions }: { label: string; rules: Rule[]; empty?: ComponentChildren; actions?: (rule: Rule) => VNode }): VNode {
  const columns: Column<Rule>[] = actions ? [...COLUMNS, { title: "Actions", kind: "actions", cell: actions }] : COLUMNS;
  return <Table label={label} columns={columns} rows={rules} rowKey={(_, index) => index} empty={empty} />;
}
