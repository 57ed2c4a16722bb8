// An OpenID provider for the tests: the package oidc-provider with one client, and a login page that asks only for a name.
// It requires PKCE and the client's secret, and accepts each code once. It prints its issuer when it listens.
//
//   node provider.mjs FOLDER_OF_NODE_MODULES PORT REDIRECT_URI...
import { generateKeyPairSync } from "node:crypto";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { text } from "node:stream/consumers";

const [folder, port, ...redirectUris] = process.argv.slice(2);
const { default: Provider } = await import(createRequire(`${folder}/`).resolve("oidc-provider"));

// For a browser this is another site than the brokers' 127.0.0.1, so the redirect back carries no SameSite=Strict cookie.
const HOST = "127.0.0.2";
const LOGIN_PAGE = '<!doctype html><form method="post"><label>Account <input name="account"></label><button>Sign in</button></form>';
const HOUR_SECONDS = 3600;

const issuer = `http://${HOST}:${port}`;
const provider = new Provider(issuer, {
  clients: [{ client_id: "console", client_secret: "console-secret", redirect_uris: redirectUris }],
  jwks: { keys: [generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" })] },
  pkce: { required: () => true },
  claims: { openid: ["sub"], profile: ["groups"], email: ["email"] },
  conformIdTokenClaims: false,
  ttl: Object.fromEntries(["AccessToken", "Grant", "IdToken", "Interaction", "Session"].map((kind) => [kind, HOUR_SECONDS])),
  // The package's own pages load fonts from the internet.
  features: { devInteractions: { enabled: false } },
  renderError: (/** @type {{ body: unknown }} */ context, /** @type {unknown} */ error) => void (context.body = error),
  findAccount: (/** @type {unknown} */ _, /** @type {string} */ sub) => ({ accountId: sub, claims: () => ({ sub, groups: ["finance", "staff"] }) }),
});
const handle = provider.callback();

createServer(async (request, response) => {
  if (!request.url?.startsWith("/interaction/")) return handle(request, response);
  if (request.method === "GET") return response.setHeader("Content-Type", "text/html").end(LOGIN_PAGE);
  const accountId = new URLSearchParams(await text(request)).get("account");
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  return provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}).listen(Number(port), HOST, () => console.log(issuer));
