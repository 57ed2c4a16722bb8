// Turns a record of the audit topic, which is JSON in OCSF, into the cells of a row. Pure.
import type { Int } from "../../core/json";
import type { StoredRecord } from "../records/types";

export interface AuditEvent {
  /** PARTITION-OFFSET of the record. */
  id: string;
  time: Int;
  /** Each of these is undefined if the event lacks it. */
  user?: string;
  address?: string;
  message?: string;
  resource?: string;
  status?: string;
  count?: string;
}

/** The string or number at a dotted path. A topic that existed before it became the audit topic may hold any JSON. */
function field(json: unknown, path: string): string | undefined {
  const value = path.split(".").reduce((parent, name) => (parent as Record<string, unknown> | null | undefined)?.[name], json);
  return typeof value === "string" || typeof value === "number" ? String(value) : undefined;
}

function parsed(text: string): { resources?: unknown } | null {
  try {
    return JSON.parse(text) as { resources?: unknown } | null;
  } catch {
    return null;
  }
}

export function eventOf({ partition, offset, timestamp, value }: StoredRecord): AuditEvent {
  const json = parsed(value ?? "");
  const resources: unknown[] = Array.isArray(json?.resources) ? json.resources : [];
  return {
    id: `${partition}-${offset}`,
    time: Number(field(json, "time")) || timestamp,
    user: field(json, "actor.user.name") ?? field(json, "user.name"),
    address: field(json, "src_endpoint.ip"),
    message: field(json, "message"),
    resource: resources.map((each) => [field(each, "type"), field(each, "name")].join(" ").trim()).join(", ") || undefined,
    status: field(json, "status"),
    count: field(json, "count"),
  };
}
