// Who is logged in, and what this broker offers.
import { call, get, queryText } from "./api";
import type { Schema, Sent } from "./schema";
import { Store, useStore } from "./store";

export type Session = Sent<"Session">;

/** Null until the broker has responded. */
export const session = new Store<Session | null>(null);

export async function refreshSession(): Promise<void> {
  session.set(await get<Session>("api/v1/session"));
}

export async function logIn(credentials: Schema<"SessionCredentials">): Promise<void> {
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
