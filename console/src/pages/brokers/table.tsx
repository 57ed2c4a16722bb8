// The brokers and their states, for their list and for the overview.
import "./brokers.css";
import type { VNode } from "preact";
import { bytes, count, duration } from "../../core/format";
import { href } from "../../core/router";
import { Badge, type Tone } from "../../ui/layout";
import { type Column, Table } from "../../ui/table";
import { Text } from "../../ui/text";
import type { Broker, Cluster } from "../overview/api";
import { Meter } from "../overview/meter";

export const STATES: Record<Broker["state"], [string, Tone]> = {
  ready: ["Ready", "good"],
  unready: ["Not ready", "warning"],
  unresponsive: ["No response", "bad"],
  gone: ["Gone", "bad"],
  unknown: ["No metrics", "neutral"],
};

export function BrokerBadges({ broker: { id, state }, cluster }: { broker: Broker; cluster: Cluster }): VNode {
  const [text, tone] = STATES[state];
  return <span><Badge tone={tone}>{text}</Badge> {id === cluster.controller && <Badge tone="info">Controller</Badge>}</span>;
}

function Disk({ broker, cluster }: { broker: Broker; cluster: Cluster }): VNode {
  const disk = broker.metrics?.disk;
  if (!disk) return <>–</>;
  const isFull = cluster.health.reasons.some((reason) => reason.kind === "disk_nearly_full" && reason.broker === broker.id);
  return (
    <span class={isFull ? "broker-disk bad" : "broker-disk"}>
      <Meter share={1 - Number(disk.free_bytes) / Number(disk.size_bytes)} />
      {bytes(disk.free_bytes)} free
    </span>
  );
}

export function BrokerTable({ cluster }: { cluster: Cluster }): VNode {
  const rack: Column<Broker> = { title: "Rack", cell: (broker) => (broker.rack === null ? "–" : <Text value={broker.rack} />) };
  const columns: Column<Broker>[] = [
    { title: "Broker", cell: ({ id }) => <a href={href(["brokers", id])}>Broker {id}</a> },
    { title: "State", cell: (broker) => <BrokerBadges broker={broker} cluster={cluster} /> },
    { title: "Address", cell: ({ address }) => <span class="mono"><Text value={address} /></span> },
    ...(cluster.brokers.some((broker) => broker.rack !== null) ? [rack] : []),
    { title: "Leads", kind: "number", cell: ({ partitions }) => count(partitions) },
    { title: "Connections", kind: "number", cell: ({ metrics }) => count(metrics?.connections) },
    { title: "Disk", cell: (broker) => <Disk broker={broker} cluster={cluster} /> },
    { title: "Uptime", kind: "number", cell: ({ metrics }) => (metrics ? duration(metrics.uptime_ms) : "–") },
  ];
  return <Table label="Brokers" columns={columns} rows={cluster.brokers} rowKey={({ id }) => id} />;
}
