// The cluster's health, and its reasons.
import type { VNode } from "preact";
import { sentence } from "../../core/format";
import { href } from "../../core/router";
import { Badge, Notice, type Tone } from "../../ui/layout";
import { Text } from "../../ui/text";
import type { Cluster } from "./api";

const STATUSES: Record<Cluster["health"]["status"], [string, Tone]> = {
  healthy: ["Healthy", "good"],
  degraded: ["Degraded", "warning"],
  down: ["Down", "bad"],
};

/** After a failed refresh, the last status says nothing about the present. */
export function HealthBadge({ cluster, isStale }: { cluster: Cluster; isStale: boolean }): VNode {
  const [text, tone] = isStale ? (["Unknown", "neutral"] as const) : STATUSES[cluster.health.status];
  return <span class="overview-health" role="status"><Badge tone={tone}>{text}</Badge></span>;
}

export function Reasons({ cluster: { health, partial } }: { cluster: Cluster }): VNode | null {
  if (health.reasons.length === 0 && !partial) return null;
  return (
    <Notice tone={health.status === "healthy" ? "info" : STATUSES[health.status][1]} title={`The cluster is ${health.status}`}>
      <ul aria-label="Reasons">
        {health.reasons.map(({ kind, broker, message }) => (
          <li key={`${kind} ${broker}`}>
            <Text value={sentence(message)} /> {broker !== null && <a href={href(["brokers", broker])}>Show broker {broker}</a>}
          </li>
        ))}
        {partial && <li>The numbers below lack some brokers or partitions.</li>}
      </ul>
    </Notice>
  );
}
