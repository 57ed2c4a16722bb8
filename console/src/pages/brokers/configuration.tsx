// The configuration of one broker or of all, with search and change. A broker has a few hundred keys, so the page searches them.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { call, get } from "../../core/api";
import { useQuery } from "../../core/query";
import { setParameters, useParameter } from "../../core/router";
import type { Narrow, Sent } from "../../core/schema";
import { ChangeButton, Segments } from "../../ui/button";
import { FormDialog } from "../../ui/dialog";
import { Checkbox, Input, Search } from "../../ui/fields";
import { Badge, Card } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { type Column, Table } from "../../ui/table";
import { Text, visible } from "../../ui/text";
import { toast } from "../../ui/toast";

type Setting = Narrow<Sent<"BrokerSetting">, { set_for: "broker" | "cluster" | null }>;

/** A broker's id; null for all brokers. */
type Owner = number | null;

/** A broker applies a change a moment after it is acknowledged, so one reload may still show the old value. */
const REFRESH_MS = 2000;

/** These limit what all topics without a value of their own keep, so a change can delete records. */
const DELETES_RECORDS = /^log\.(local\.)?(retention\.(ms|minutes|hours|bytes)|cleanup\.policy)$/;

function isChanged({ set_for, value, default: preset }: Setting): boolean {
  return set_for !== null || (value !== null && preset !== null && value !== preset);
}

function Value({ setting: { value, sensitive, default: preset } }: { setting: Setting }): VNode {
  if (sensitive) return <span class="absent">secret</span>;
  if (value === null) return <span class="muted broker-value">not set{preset && <small> · default <Text value={preset} /></small>}</span>;
  return <span class="mono broker-value"><Text value={value} /></span>;
}

function Origin({ setting }: { setting: Setting }): VNode | null {
  if (setting.set_for !== null) return <Badge tone="info">{setting.set_for === "broker" ? "This broker" : "All brokers"}</Badge>;
  return isChanged(setting) ? <Badge>At the start</Badge> : null;
}

function Change({ setting, broker, onClose, onDone }: { setting: Setting; broker: Owner; onClose: () => void; onDone: () => void }): VNode {
  const { name } = setting;
  const [value, setValue] = useState(setting.value ?? "");
  const [removes, setRemoves] = useState(false);
  const owner = broker === null ? "all brokers" : `broker ${broker}`;
  const isOwn = setting.set_for === (broker === null ? "cluster" : "broker");
  const isDestructive = DELETES_RECORDS.test(name);
  const save = async (): Promise<void> => {
    await call("PATCH", "api/v1/configs", { query: { broker }, body: { [name]: removes ? null : value } });
    toast(`${name} is ${removes ? "no longer " : ""}set for ${owner}.`);
    onDone();
  };
  const hint = setting.default ? `Default: ${visible(setting.default)}` : undefined;
  return (
    <FormDialog title={`Change ${name}`} action="Save" confirm={isDestructive ? name : undefined} onSubmit={save} onClose={onClose}>
      <p class="muted">
        {setting.description} {setting.has_effect ? `The change takes effect on ${owner} without a restart.` : `The value is only stored for ${owner}.`}
        {isDestructive && " It can delete records of each topic that has no value of its own."}
      </p>
      <Input label="Value" type={setting.sensitive ? "password" : "text"} hint={hint} value={value} onChange={setValue} disabled={removes} />
      {isOwn && <Checkbox label={`Remove what was set for ${owner}`} value={removes} onChange={setRemoves} />}
    </FormDialog>
  );
}

export function Configuration({ broker }: { broker: Owner }): VNode {
  const query = useQuery((signal) => get<Setting[]>("api/v1/configs/details", { broker }, signal), [broker], { everyMs: REFRESH_MS });
  const [edited, setEdited] = useState<Setting>();
  const [search, show] = [useParameter("search").trim().toLowerCase(), useParameter("show")];
  const filters: [string, string][] = [["", "All"], ["changed", "Changed"]];
  if (broker !== null) filters.push(["dynamic", "Changeable"]);
  const isShown = (setting: Setting): boolean =>
    [setting.name, setting.value, setting.description].some((text) => text?.toLowerCase().includes(search)) &&
    (show !== "changed" || isChanged(setting)) &&
    (show !== "dynamic" || setting.dynamic);
  const columns: Column<Setting>[] = [
    {
      title: "Key",
      kind: "wide",
      cell: ({ name, description }) => <div class="broker-key"><span class="mono"><Text value={name} /></span> <small>{description}</small></div>,
    },
    { title: "Value", cell: (setting) => <Value setting={setting} /> },
    { title: "Set", cell: (setting) => <Origin setting={setting} /> },
    {
      title: "Actions",
      kind: "actions",
      cell: (setting) => setting.dynamic && <ChangeButton kind="quiet" icon="edit" label={`Change ${setting.name}`} onClick={() => setEdited(setting)} />,
    },
  ];
  const actions = (
    <>
      <Search label="Search keys and values" />
      <Segments label="Keys" value={show} options={filters} onChange={(chosen) => setParameters({ show: chosen })} />
    </>
  );
  const empty = <Empty title="No key matches" />;
  return (
    <div class="broker-configuration">
      <Card title={broker === null ? "Configuration of all brokers" : "Configuration"} actions={actions} flush>
        <Loaded query={query}>
          {(settings) => (
            <Table key={`${show} ${search}`} label="Configuration" columns={columns} rows={settings.filter(isShown)} rowKey={({ name }) => name} empty={empty} />
          )}
        </Loaded>
      </Card>
      {edited && <Change setting={edited} broker={broker} onClose={() => setEdited(undefined)} onDone={query.reload} />}
    </div>
  );
}
