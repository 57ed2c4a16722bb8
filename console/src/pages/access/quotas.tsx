// The quotas of users, client ids and addresses.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { call } from "../../core/api";
import { count } from "../../core/format";
import { useParameter } from "../../core/router";
import { ChangeButton } from "../../ui/button";
import { FormDialog } from "../../ui/dialog";
import { Search } from "../../ui/fields";
import { Badge, Card } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { type Column, Pager, Table } from "../../ui/table";
import { Text, visible } from "../../ui/text";
import { toast } from "../../ui/toast";
import { type Quota, useList } from "./lists";
import { RATES, type Rate, rateText } from "./rates";
import { SetQuota, entityText, partsOf } from "./set-quota";

function entityCell(quota: Quota): VNode[] {
  return partsOf(quota).map(([title, name]) => (
    <div key={title}><span class="muted">{title}</span> {name === "*" ? <Badge>default</Badge> : <strong><Text value={name} /></strong>}</div>
  ));
}

function rateColumn(rate: Rate): Column<Quota> {
  const cell = ({ [rate.name]: value }: Quota): VNode =>
    value === null ? <span class="muted">–</span> : <span title={rate.unit === null ? `${count(value)} B/s` : undefined}>{rateText(rate, value)}</span>;
  return { title: rate.title, kind: "number", cell };
}

function RemoveQuota({ quota, onDone, onClose }: { quota: Quota; onDone: () => void; onClose: () => void }): VNode {
  const { user, client, address } = quota;
  const submit = async (): Promise<void> => {
    await call("PUT", "api/v1/quotas", { body: { user, client, address } });
    toast("Removed the quota.");
    onDone();
  };
  // A blank name would confirm itself.
  const name = [user, client, address].find((each) => each?.trim()) ?? entityText(quota);
  return (
    <FormDialog title={`Remove the quota of ${entityText(quota)}`} action="Remove" confirm={name} onSubmit={submit} onClose={onClose}>
      <p>All its limits are removed. Less specific quotas and defaults apply in their place, if there are any.</p>
    </FormDialog>
  );
}

export function Quotas(): VNode {
  const query = useList("quotas");
  const search = useParameter("search");
  const [editing, setEditing] = useState<{ quota?: Quota }>();
  const [removing, setRemoving] = useState<Quota>();
  const actions = (quota: Quota): VNode => (
    <div class="access-actions">
      <ChangeButton kind="quiet" icon="edit" label={`Edit the quota of ${visible(entityText(quota))}`} onClick={() => setEditing({ quota })} />
      <ChangeButton kind="quiet" icon="delete" label={`Remove the quota of ${visible(entityText(quota))}`} onClick={() => setRemoving(quota)} />
    </div>
  );
  const columns: Column<Quota>[] = [
    { title: "Applies to", kind: "wide", cell: entityCell },
    ...RATES.map(rateColumn),
    { title: "Actions", kind: "actions", cell: actions },
  ];
  const empty = search
    ? <Empty title="No quota matches.">A default quota may still apply. Search for * to see those.</Empty>
    : <Empty icon="access" title="No quotas yet.">A quota limits how much a user, a client id or an address may do on each broker.</Empty>;
  const set = <ChangeButton kind="primary" icon="plus" onClick={() => setEditing({})}>Set quota</ChangeButton>;
  return (
    <Card flush actions={<><Search label="Search quotas" /><span class="grow" />{set}</>}>
      <Loaded query={query}>
        {({ quotas, next }) => (
          <>
            <Table label="Quotas" columns={columns} rows={quotas} rowKey={(quota) => JSON.stringify(partsOf(quota))} empty={empty} />
            <Pager next={next} shown={quotas.length} />
          </>
        )}
      </Loaded>
      {editing && <SetQuota quota={editing.quota} onDone={query.reload} onClose={() => setEditing(undefined)} />}
      {removing && <RemoveQuota quota={removing} onDone={query.reload} onClose={() => setRemoving(undefined)} />}
    </Card>
  );
}
