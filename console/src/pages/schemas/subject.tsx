// One subject: its level, and tabs for a version, a difference and the editor.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { get, path } from "../../core/api";
import { useQuery } from "../../core/query";
import { href, navigate, setParameters, useParameter } from "../../core/router";
import { ChangeButton } from "../../ui/button";
import { Badge, Page, Tabs } from "../../ui/layout";
import { Loaded } from "../../ui/states";
import { Delete } from "./delete";
import { Difference } from "./difference";
import { NextVersion } from "./editor";
import { LevelDialog } from "./level";
import { type Listed, getVersion, listVersions } from "./registry";
import { VersionView } from "./version";

interface Overview {
  versions: Listed[];
  level: string;
}

async function loadOverview(subject: string, signal: AbortSignal): Promise<Overview> {
  const config = get<{ compatibilityLevel: string }>(path`config/${subject}`, { defaultToGlobal: true }, signal);
  const [versions, { compatibilityLevel }] = await Promise.all([listVersions(subject, signal), config]);
  return { versions, level: compatibilityLevel };
}

function Views({ subject, tab, versions, reload }: { subject: string; tab: string; versions: Listed[]; reload: () => void }): VNode {
  const chosen = useParameter("version");
  const number = chosen || String((versions.findLast(({ deleted }) => !deleted) ?? versions.at(-1))?.version);
  const isDeleted = versions.find(({ version }) => String(version) === number)?.deleted;
  const shown = useQuery((signal) => getVersion(subject, number, signal), [subject, number, isDeleted], { keepPrevious: true });
  const link = (text: string, name: string): [string, string, boolean] =>
    [text, href(name ? ["schemas", subject, name] : ["schemas", subject], { version: chosen || null }), name === tab];
  const afterDeletion = (): void => {
    if (isDeleted && versions.length === 1) return navigate(href(["schemas"]));
    setParameters({ version: null });
    reload();
  };
  return (
    <>
      <Tabs label="Views of the subject" tabs={[link("Schema", ""), link("Compare", "compare"), link("Edit and check", "edit")]} />
      <Loaded query={shown}>
        {(version) => {
          if (tab === "compare") return <Difference to={version} versions={versions} />;
          if (tab === "edit") return <NextVersion key={version.version} base={version} onRegistered={reload} />;
          return <VersionView shown={version} versions={versions} onDeleted={afterDeletion} />;
        }}
      </Loaded>
    </>
  );
}

export function Subject({ subject, tab }: { subject: string; tab: string }): VNode {
  const overview = useQuery((signal) => loadOverview(subject, signal), [subject]);
  const [isChanging, setChanging] = useState(false);
  const { data, reload } = overview;
  const isDeleted = data?.versions.every(({ deleted }) => deleted) ?? false;
  const badges = data && (isDeleted ? <Badge tone="warning">Deleted</Badge> : <Badge tone="info">Compatibility: {data.level}</Badge>);
  const actions = data && (
    <>
      {!isDeleted && <ChangeButton icon="edit" onClick={() => setChanging(true)}>Change level</ChangeButton>}
      <Delete subject={subject} permanent={isDeleted} onDeleted={() => navigate(href(["schemas"]))} />
    </>
  );
  return (
    <Page title={subject} parent={["Schemas", href(["schemas"])]} badges={badges} actions={actions}>
      <Loaded query={overview}>{({ versions }) => <Views subject={subject} tab={tab} versions={versions} reload={reload} />}</Loaded>
      {data && isChanging && <LevelDialog subject={subject} level={data.level} onChanged={reload} onClose={() => setChanging(false)} />}
    </Page>
  );
}
