// Topics, access rules and schemas as YAML: export and apply.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { call, toError } from "../../core/api";
import { download } from "../../core/download";
import { href } from "../../core/router";
import type { Sent } from "../../core/schema";
import { Button } from "../../ui/button";
import { Input } from "../../ui/fields";
import { Card, Notice, Page, Tabs } from "../../ui/layout";
import { Messages } from "../../ui/messages";
import { Failure } from "../../ui/states";
import { Code } from "../../ui/text";
import { Apply } from "./apply";
import "./resources.css";

/** A longer export is only offered as a file. */
const SHOWN_LENGTH_MAX = 200_000;

function Export(): VNode {
  const [prefix, setPrefix] = useState("");
  const [{ data, error, isBusy }, setState] = useState<{ data?: Sent<"Exported">; error?: Error; isBusy?: boolean }>({});
  const submit = (event: Event): void => {
    event.preventDefault();
    setState({ isBusy: true });
    call<Sent<"Exported">>("GET", "api/v1/export", { query: { prefix: prefix.trim() || null }, timeoutMs: null }).then(
      (exported) => setState({ data: exported }),
      (thrown: unknown) => setState({ error: toError(thrown) }),
    );
  };
  const edit = (text: string): void => {
    setPrefix(text);
    setState({});
  };
  return (
    <Card>
      <form class="stack" onSubmit={submit}>
        <p class="muted">The topics, ACLs, roles, teams, quotas and latest schemas that you may see, without passwords.</p>
        <div class="row fields">
          <Input label="Prefix" placeholder="All names" value={prefix} disabled={isBusy} onChange={edit} />
          <Button submit kind="primary" disabled={isBusy}>Export</Button>
          {data?.yaml && <Button icon="download" onClick={() => download("resources.yaml", [data.yaml])}>Download</Button>}
        </div>
        {error && <Failure error={error} />}
        {data && <Messages title="Notes" messages={data.notes} />}
        {data?.yaml === "" && <Notice>No resource matches.</Notice>}
        {data?.yaml && (data.yaml.length > SHOWN_LENGTH_MAX ? <Notice>The export is too long to show. Download it.</Notice> : <Code label="Exported YAML" text={data.yaml} />)}
      </form>
    </Card>
  );
}

export function Resources({ segments: [tab] }: { segments: string[] }): VNode {
  const isExport = tab === "export";
  return (
    <Page title="Resources as YAML">
      <Tabs label="Views of the resources" tabs={[["Apply", href(["resources"]), !isExport], ["Export", href(["resources", "export"]), isExport]]} />
      {isExport ? <Export /> : <Apply />}
    </Page>
  );
}
