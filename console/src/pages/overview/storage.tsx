// What each storage class holds.
import type { VNode } from "preact";
import { bytes, plural } from "../../core/format";
import { Card } from "../../ui/layout";
import { Empty } from "../../ui/states";
import type { Cluster } from "./api";
import { Meter } from "./meter";

const COLOURS = 6;

export function storedBytes({ storage }: Cluster): number {
  return storage.reduce((total, each) => total + Number(each.bytes), 0);
}

export function Storage({ cluster }: { cluster: Cluster }): VNode {
  const total = storedBytes(cluster);
  return (
    <Card title="Storage by class" actions={<small>without replicas</small>}>
      {cluster.storage.length === 0 ? (
        <Empty icon="sql" title="No partitions" />
      ) : (
        <ul class="overview-ranks roomy" aria-label="Storage by class">
          {cluster.storage.map((each, index) => (
            <li key={each.class} class={`series-${index % COLOURS}`}>
              <span>{each.class} <small>{plural(each.partitions, "partition")}</small></span>
              <b>{bytes(each.bytes)}</b>
              <Meter share={Number(each.bytes) / total} />
            </li>
          ))}
        </ul>
      )}
    </Card>
  );
}
