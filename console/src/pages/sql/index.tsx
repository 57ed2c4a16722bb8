// SQL: the editor, and the state of the materialized views.
import "./sql.css";
import type { VNode } from "preact";
import { href, useRoute } from "../../core/router";
import { useSession } from "../../core/session";
import { Card, Page, Tabs } from "../../ui/layout";
import { Empty } from "../../ui/states";
import { Editor } from "./editor";
import { Views } from "./views";

function Unavailable(): VNode {
  return (
    <Card>
      <Empty icon="sql" title="This broker serves no SQL.">
        SQL is a feature of the build. Install Klamm with <code>cargo install --locked --path crates/klamm --features sql</code>, and leave{" "}
        <code>sql.enable</code> at <code>true</code>.
      </Empty>
    </Card>
  );
}

export function Sql(): VNode {
  const { query } = useRoute();
  const showsViews = query.get("tab") === "views";
  const link = (tab: string | null): string => href(["sql"], { ...Object.fromEntries(query), tab });
  if (!useSession().sql) return <Page title="SQL"><Unavailable /></Page>;
  return (
    <Page title="SQL">
      <Tabs label="Views of SQL" tabs={[["Editor", link(null), !showsViews], ["Materialized views", link("views"), showsViews]]} />
      {/* The editor keeps its result, and its running statement. */}
      <div hidden={showsViews}><Editor /></div>
      {showsViews && <Views />}
    </Page>
  );
}
