// The frame around all pages: the session, the navigation, and the banner for a broker that is gone.
import type { VNode } from "preact";
import { useEffect, useErrorBoundary, useRef, useState } from "preact/hooks";
import { reachable, toError, unauthorized } from "./core/api";
import { useQuery } from "./core/query";
import { href, useRoute } from "./core/router";
import { type Session, logOut, refreshSession, session, useSession } from "./core/session";
import { useStore } from "./core/store";
import { chooseTheme, theme } from "./core/theme";
import { Access } from "./pages/access";
import { Account } from "./pages/account";
import { Audit } from "./pages/audit";
import { Brokers } from "./pages/brokers";
import { Clients } from "./pages/clients";
import { Groups } from "./pages/groups";
import { Login } from "./pages/login";
import { Mirrors } from "./pages/mirrors";
import { Overview } from "./pages/overview";
import { Resources } from "./pages/resources";
import { Schemas } from "./pages/schemas";
import { Sql } from "./pages/sql";
import { Topics } from "./pages/topics";
import { Button } from "./ui/button";
import { Icon, type IconName } from "./ui/icon";
import { Badge, Card, Notice, Page } from "./ui/layout";
import { Empty, Failure, Loading } from "./ui/states";
import { Text, visible } from "./ui/text";
import { Toasts, toast } from "./ui/toast";

/** How often the broker is asked whether it is there and the login holds; and how often while it is gone. */
const SESSION_EVERY_MS = 10_000;
const RECONNECT_EVERY_MS = 1000;

interface Section {
  /** The first segment of its URLs. */
  name: string;
  title: string;
  icon: IconName;
  View: (props: { segments: string[] }) => VNode;
  /** A section without a requirement is open to every user, and shows what the user's ACLs allow. */
  requires?: Requirement;
}

interface Requirement {
  isMet: (session: Session) => boolean;
  /** Completes the sentence "This page needs …". */
  text: string;
}

const DESCRIBE_CLUSTER: Requirement = { isMet: (each) => each.may_describe_cluster, text: "the right to describe the cluster" };
const READ_AUDIT: Requirement = { isMet: (each) => each.audit_topic !== null, text: "an audit topic and the right to read it" };

const SECTIONS: Section[] = [
  { name: "", title: "Overview", icon: "overview", View: Overview, requires: DESCRIBE_CLUSTER },
  { name: "topics", title: "Topics", icon: "topics", View: Topics },
  { name: "groups", title: "Groups", icon: "groups", View: Groups },
  { name: "clients", title: "Clients", icon: "clients", View: Clients },
  { name: "schemas", title: "Schemas", icon: "schemas", View: Schemas },
  { name: "sql", title: "SQL", icon: "sql", View: Sql },
  { name: "resources", title: "Resources", icon: "resources", View: Resources },
  { name: "mirrors", title: "Mirrors", icon: "mirrors", View: Mirrors, requires: DESCRIBE_CLUSTER },
  { name: "access", title: "Access", icon: "access", View: Access, requires: DESCRIBE_CLUSTER },
  { name: "audit", title: "Audit", icon: "audit", View: Audit, requires: READ_AUDIT },
  { name: "brokers", title: "Brokers", icon: "brokers", View: Brokers, requires: DESCRIBE_CLUSTER },
];

function Sidebar({ current, onLogIn }: { current: string; onLogIn: () => void }): VNode {
  const known = useSession();
  const { user, cluster, read_only, version, password_login, token_login, oidc_login, may_describe_cluster } = known;
  const offered = SECTIONS.filter(({ requires }) => requires?.isMet(known) ?? true);
  const other = useStore(theme) === "dark" ? "light" : "dark";
  const leave = (): void => void logOut().catch((thrown: unknown) => toast(toError(thrown).message, "bad"));
  return (
    <header class="sidebar">
      <a class="brand" href="#/"><img src="console/icon.svg" alt="" />Klamm</a>
      {cluster !== null && <div class="cluster" title={`Cluster ${visible(cluster)}`}><Text value={cluster} /></div>}
      <nav aria-label="Sections">
        {offered.map(({ name, title, icon }) => (
          <a key={name} href={href([name])} aria-current={name === current ? "page" : undefined}><Icon name={icon} />{title}</a>
        ))}
      </nav>
      <div class="account">
        {read_only && <Badge tone="info">Read-only</Badge>}
        {user !== null && <Account user={user} />}
        {user !== null && <Button kind="quiet" icon="logout" label="Log out" onClick={leave} />}
        {user === null && !may_describe_cluster && (password_login || token_login || oidc_login) && <Button onClick={onLogIn}>Log in</Button>}
        <Button kind="quiet" icon={other === "dark" ? "moon" : "sun"} label={`Switch to the ${other} theme`} onClick={() => chooseTheme(other)} />
        <small>{version} · <a href="console/licenses.txt">Licences</a></small>
      </div>
    </header>
  );
}

function Content({ name, segments }: { name: string; segments: string[] }): VNode {
  const known = useSession();
  const [thrown, reset] = useErrorBoundary() as [unknown, () => void];
  const section = SECTIONS.find((each) => each.name === name);
  if (thrown) return <Page title="This page failed"><Failure error={toError(thrown)} retry={reset} /></Page>;
  if (!section) return <Page title="Not found"><Card><Empty title="The console has no such page." /></Card></Page>;
  if (!section.requires || section.requires.isMet(known)) return <section.View segments={segments} />;
  return (
    <Page title={section.title}>
      <Card>
        <Empty icon="lock" title="Not allowed">
          This page needs {section.requires.text}, which <Text value={known.user ?? "an anonymous user"} /> does not have.
        </Empty>
      </Card>
    </Page>
  );
}

function Shell({ onLogIn }: { onLogIn: () => void }): VNode {
  const start = useSession().may_describe_cluster ? "" : "topics";
  const [name = start, ...segments] = useRoute().segments;
  const main = useRef<HTMLElement>(null);
  // Tabs of one topic or group share a page.
  const page = href([name, segments[0] ?? ""]);
  const shown = useRef(page);
  useEffect(() => {
    if (shown.current === page) return;
    shown.current = page;
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [page]);
  useEffect(() => {
    const focusSearch = (event: KeyboardEvent): void => {
      const search = document.querySelector<HTMLElement>("input[type=search]");
      if (event.key !== "/" || !search || document.activeElement?.matches("input, textarea, select")) return;
      event.preventDefault();
      search.focus();
    };
    addEventListener("keydown", focusSearch);
    return () => removeEventListener("keydown", focusSearch);
  }, []);
  return (
    <div class="shell">
      <button class="button skip" type="button" onClick={() => main.current?.focus()}>Skip to the content</button>
      <Sidebar current={name} onLogIn={onLogIn} />
      <main ref={main} tabIndex={-1}><Content key={page} name={name} segments={segments} /></main>
    </div>
  );
}

export function App(): VNode {
  const [current, isReachable] = [useStore(session), useStore(reachable)];
  const [wantsLogin, setWantsLogin] = useState(false);
  const probe = useQuery(refreshSession, [useStore(unauthorized)], { everyMs: isReachable ? SESSION_EVERY_MS : RECONNECT_EVERY_MS });
  let view: VNode;
  if (!current) {
    view = <main class="centred">{probe.error ? <Failure error={probe.error} retry={probe.reload} /> : <Loading />}</main>;
  } else if (current.user === null && (current.login_required || wantsLogin)) {
    view = <Login onCancel={current.login_required ? undefined : () => setWantsLogin(false)} />;
  } else {
    view = <Shell key={current.user} onLogIn={() => setWantsLogin(true)} />;
  }
  return (
    <>
      {current && !isReachable && (
        <div class="banner">
          <Notice tone="bad" title="The broker does not respond.">What you see may be out of date. The console keeps trying.</Notice>
        </div>
      )}
      {view}
      <Toasts />
    </>
  );
}
