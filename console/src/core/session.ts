// Who is logged in, and what this broker offers.
import { call, get, queryText } from "./api";
import { Store, useStore } from "./store";

/** `GET /api/v1/session`. */
export interface Session {
  /** Null without a login. */
  user: string | null;
  /** The user's groups from the identity provider, and the roles that have the user or one of these groups as a member. */
  groups: string[];
  roles: string[];
  login_required: boolean;
  /** The kinds of login that are enabled. */
  password_login: boolean;
  token_login: boolean;
  oidc_login: boolean;
  /** The routes about the whole cluster need this right. A page that is open to all users must not call or link to them without it. */
  may_describe_cluster: boolean;
  /** Null if there is no audit topic, or the user may not read it. */
  audit_topic: string | null;
  read_only: boolean;
  sql: boolean;
  version: string;
}

/** Null until the broker has responded. */
export const session = new Store<Session | null>(null);

export async function refreshSession(): Promise<void> {
  session.set(await get<Session>("api/v1/session"));
}

export async function logIn(credentials: { user: string; password: string } | { token: string }): Promise<void> {
  session.set(await call<Session>("POST", "api/v1/session", { body: credentials }));
}

/** Leaves the page for the identity provider. After the login, the broker redirects to the current view. */
export function logInByProvider(): void {
  location.assign(`api/v1/session/oidc${queryText({ return: location.hash || "#/" })}`);
}

/** Loads the page anew, so that nothing of the user's stays in its memory. */
export async function logOut(): Promise<void> {
  await call("DELETE", "api/v1/session");
  sessionStorage.clear();
  location.reload();
}

/** For pages, which are shown only once there is a session. */
export function useSession(): Session {
  const current = useStore(session);
  if (!current) throw new Error("there is no session");
  return current;
}
