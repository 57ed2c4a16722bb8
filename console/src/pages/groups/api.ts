// The responses of `/api/v1/groups`.
import type { Narrow, Sent } from "../../core/schema";

export type ListedGroup = Sent<"ListedGroup", "members" | "lag">;
export type GroupList = Narrow<Sent<"Groups", "members" | "lag">, { total: number }>;
export type Member = Sent<"Member", "streams">;
export type StreamsMember = Sent<"StreamsMember">;
export type Subtopology = Sent<"Subtopology">;
export type Offset = Sent<"Offset">;
export type Group = Sent<"Group", "topology" | "streams">;
export type Move = Sent<"Moved">;
export type Transaction = Sent<"OpenTransaction">;
export type Finding = Sent<"GroupFinding">;
export type Diagnosis = Sent<"GroupDiagnosis">;
