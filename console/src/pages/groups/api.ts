// The responses of `/api/v1/groups`.
import type { Int } from "../../core/json";

export interface ListedGroup {
  name: string;
  state: string;
  kind: string;
  members?: number;
  lag?: Int;
}

export interface GroupList {
  groups: ListedGroup[];
  next: string | null;
  total: number;
}

export interface Member {
  id: string;
  instance: string | null;
  client: string;
  host: string;
  /** Such as `orders[0]`. */
  partitions: string[];
  streams?: StreamsMember;
}

/** The process and the tasks of a member of a streams group. */
export interface StreamsMember {
  process: string;
  endpoint: string | null;
  active: string[];
  standby: string[];
  warmup: string[];
}

export interface Subtopology {
  id: string;
  sources: string[];
  repartition_sources: string[];
  repartition_sinks: string[];
  changelogs: string[];
}

export interface Offset {
  topic: string;
  partition: number;
  committed: Int;
  end: Int | null;
  lag: Int | null;
}

export interface Group {
  name: string;
  state: string;
  kind: string;
  epoch: number | null;
  assignor: string;
  members: Member[];
  offsets: Offset[];
  /** Only a streams group has a topology. */
  topology?: { epoch: number; subtopologies: Subtopology[] };
}

export interface Move {
  topic: string;
  partition: number;
  current: Int | null;
  new: Int;
}

export interface Transaction {
  id: string | null;
  producer: Int;
  offset: Int;
  age_ms: Int;
}

export interface Finding {
  cause: "offline_partition" | "open_transaction" | "rebalance" | "no_members" | "unassigned_partition" | "offset_out_of_range" | "quota" | "not_ready";
  observed: boolean;
  summary: string;
  evidence: string[];
  remedy: string;
  topic: string | null;
  partition: number | null;
  transaction: Transaction | null;
}

export interface Diagnosis {
  findings: Finding[];
  unchecked: string[];
}
