// Principals, resources and operations, as the API writes them.

const KINDS = {
  topic: { title: "Topic", operations: ["Read", "Write", "Create", "Delete", "Alter", "Describe", "DescribeConfigs", "AlterConfigs"] },
  group: { title: "Group", operations: ["Read", "Delete", "Describe", "DescribeConfigs", "AlterConfigs"] },
  cluster: { title: "Cluster", operations: ["Describe", "Alter", "Create", "Delete", "DescribeConfigs", "AlterConfigs", "IdempotentWrite", "ClusterAction"] },
  transactionalid: { title: "Transactional id", operations: ["Write", "Describe", "TwoPhaseCommit"] },
  delegationtoken: { title: "Delegation token", operations: ["Describe"] },
  user: { title: "User", operations: ["CreateTokens", "DescribeTokens"] },
};

export type Kind = keyof typeof KINDS;

export const KIND_OPTIONS = Object.entries(KINDS).map(([kind, { title }]): [Kind, string] => [kind as Kind, title]);

const TITLES = new Map(["All", ...Object.values(KINDS).flatMap(({ operations }) => operations)].map((title) => [title.toLowerCase(), title]));

export function operationsOf(kind: Kind): string[] {
  return KINDS[kind].operations.map((title) => title.toLowerCase());
}

export function operationTitle(operation: string): string {
  return TITLES.get(operation) ?? operation;
}

export function kindTitle(kind: Kind): string {
  return KINDS[kind].title;
}

export function joinResource(kind: Kind, name: string): string {
  return kind === "cluster" ? kind : `${kind}:${name}`;
}

/** The type and the name. Text without a known type is the name of a topic. */
export function splitResource(resource: string): [Kind, string] {
  const [kind = "", ...name] = resource.split(":");
  return Object.hasOwn(KINDS, kind) ? [kind as Kind, name.join(":")] : ["topic", resource];
}

/** The type and the name of a typed principal. Text without a known type is the name of a user. */
export function splitPrincipal(typed: string): [string, string] {
  const text = typed.trim();
  const type = ["User", "Group", "Role"].find((each) => text.toLowerCase().startsWith(`${each.toLowerCase()}:`));
  return type ? [type, text.slice(type.length + 1)] : ["User", text];
}

export function toPrincipal(typed: string): string {
  return splitPrincipal(typed).join(":");
}

/** The names in a text area. They are separated by lines, because a name from a certificate or a directory has commas. */
export function splitLines(text: string): string[] {
  return text.split("\n").map((line) => line.trim()).filter(Boolean);
}

/** Whether it is an IP address as the broker compares them. A rule with a host name or a network would never match. */
export function isAddress(text: string): boolean {
  if (text.includes(":")) return /^[\da-f:.]+$/i.test(text) && URL.canParse(`http://[${text}]`);
  const parts = text.split(".");
  return parts.length === 4 && parts.every((part) => /^(0|[1-9]\d*)$/.test(part) && Number(part) < 256);
}
