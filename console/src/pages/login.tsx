// The login. The page keeps no credentials: the broker sets a cookie that scripts can't read.
import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { toError } from "../core/api";
import { logIn, logInByProvider, useSession } from "../core/session";
import { Button, Segments } from "../ui/button";
import { Input } from "../ui/fields";
import { Failure } from "../ui/states";

export function Login({ onCancel }: { onCancel?: () => void }): VNode {
  const session = useSession();
  const [kind, setKind] = useState<"password" | "token">(session.token_login && !session.password_login ? "token" : "password");
  const [user, setUser] = useState("");
  const [password, setPassword] = useState("");
  const [token, setToken] = useState("");
  const [error, setError] = useState<Error>();
  const [isBusy, setBusy] = useState(false);
  const hasForm = session.password_login || session.token_login || !session.oidc_login;
  useEffect(() => {
    document.title = "Log in · Klamm";
    document.querySelector("input")?.focus();
  }, []);
  const submit = (event: Event): void => {
    event.preventDefault();
    setBusy(true);
    logIn(kind === "token" ? { token: token.trim() } : { user, password })
      .catch((thrown: unknown) => setError(new Error(toError(thrown).message)))
      .finally(() => setBusy(false));
  };
  const form = (
    <>
      {session.token_login && session.password_login && (
        <Segments label="Kind of login" value={kind} onChange={setKind} options={[["password", "By password"], ["token", "By token"]]} />
      )}
      {kind === "token" ? (
        <Input label="Token" type="password" required value={token} onChange={setToken} hint="From your identity provider." />
      ) : (
        <>
          <Input label="User" autocomplete="username" required value={user} onChange={setUser} />
          <Input label="Password" type="password" autocomplete="current-password" required value={password} onChange={setPassword} />
        </>
      )}
      {error && <Failure error={error} />}
      <Button submit kind={session.oidc_login ? "plain" : "primary"} disabled={isBusy}>Log in</Button>
    </>
  );
  return (
    <main class="centred">
      <form class="card card-body stack" onSubmit={submit}>
        <h1 class="brand"><img src="console/icon.svg" alt="" />Log in to Klamm</h1>
        {session.oidc_login && <Button kind="primary" onClick={logInByProvider}>Log in with single sign-on</Button>}
        {hasForm && form}
        {onCancel && <Button onClick={onCancel}>Cancel</Button>}
      </form>
    </main>
  );
}
