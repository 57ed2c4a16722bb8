//! The console's single sign-on: the two routes of OpenID Connect's authorization code flow (`docs/adr/0055`). An [`IdentityProvider`]
//! implements the protocol.
//!
//! Contract: a login attempt's secrets are stored only in a cookie of the browser that started it, so any broker can handle the callback.
//! That cookie's name includes the attempt's `state`, which ties the callback to the browser.

use async_trait::async_trait;
use axum::{
    Router,
    extract::{Query, State, rejection::QueryRejection},
    http::{HeaderMap, StatusCode, header, request::Parts},
    response::{AppendHeaders, Html, IntoResponse, Redirect, Response},
    routing::get,
};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use klamm_broker::Bearer;
pub use klamm_broker::SignOnError;
use serde::{Deserialize, Serialize};

use super::{
    ConsoleMode,
    cookies::{self, SetCookies},
};
use crate::{
    AppState,
    caller::{self, OIDC_CALLBACK_PATH, OIDC_LOGIN_PATH},
    problem::Problem,
};

/// The console's URL, relative to the login route and to the callback route.
const CONSOLE_URL_RELATIVE_TO_LOGIN: &str = "../../../";
const CONSOLE_URL_RELATIVE_TO_CALLBACK: &str = "../../../../";

/// How long a user may take to log in at the provider.
const LOGIN_ATTEMPT_TTL_SECONDS: u32 = 600;
const URL_FRAGMENT_BYTES_MAX: usize = 1500;

/// An OpenID provider, together with this cluster's client registration there.
#[async_trait]
pub trait IdentityProvider: Send + Sync {
    /// Returns the console's public URL with a trailing slash, if it is configured.
    fn console_url(&self) -> Option<&str>;

    /// Starts a login. Returns the URL to redirect the browser to, and the secrets to store until the callback.
    async fn begin(&self, redirect_uri: &str) -> Result<(String, LoginAttempt), SignOnError>;

    /// Exchanges an authorization code for the authenticated user. The result expires together with the session.
    async fn redeem(&self, code: &str, attempt: &LoginAttempt) -> Result<Bearer, SignOnError>;
}

/// The values of a login attempt that its callback needs.
#[derive(Serialize, Deserialize)]
pub struct LoginAttempt {
    /// The value that the provider returns with the code.
    pub state: String,
    /// PKCE's code verifier.
    pub verifier: String,
    /// The value that the ID token must repeat.
    pub nonce: String,
    /// The URL of the callback.
    pub redirect_uri: String,
}

#[derive(Serialize, Deserialize)]
struct AttemptCookie {
    attempt: LoginAttempt,
    /// The URL fragment of the console view to return to.
    fragment: String,
}

#[derive(Default, Deserialize)]
struct LoginQuery {
    #[serde(default, rename = "return")]
    fragment: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct CallbackQuery {
    state: String,
    code: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

pub(crate) fn router() -> Router<AppState> {
    Router::new().route(OIDC_LOGIN_PATH, get(begin)).route(OIDC_CALLBACK_PATH, get(handle_callback))
}

async fn begin(State(app): State<AppState>, head: Parts) -> Result<Response, Problem> {
    let provider = provider(&app, &head)?;
    let fragment = parse_query::<LoginQuery>(Query::try_from_uri(&head.uri)).fragment;
    // Anything but a fragment could send the user to another site.
    let is_fragment = fragment.starts_with('#') && fragment.bytes().all(|byte| byte.is_ascii_graphic());
    let fragment =
        if is_fragment && fragment.len() <= URL_FRAGMENT_BYTES_MAX { fragment } else { String::new() };
    let is_https = is_console_https(provider, &head);
    let console =
        provider.console_url().map_or_else(|| console_url(&app, &head.headers, is_https), str::to_owned);
    let (url, attempt) = match provider.begin(&format!("{console}{}", &OIDC_CALLBACK_PATH[1..])).await {
        Ok(begun) => begun,
        Err(error) => return Ok(failure_page(&error, CONSOLE_URL_RELATIVE_TO_LOGIN)),
    };
    let name = attempt_cookie_name(&attempt.state);
    let json = serde_json::to_vec(&AttemptCookie { attempt, fragment }).expect("strings are JSON");
    let value = format!("{}; Max-Age={LOGIN_ATTEMPT_TTL_SECONDS}", BASE64_URL_SAFE_NO_PAD.encode(json));
    // The callback comes from the provider's site, so a strict cookie would not be sent.
    Ok(redirect(&url, vec![cookies::set_cookie(&name, &value, "Lax", is_https)]))
}

async fn handle_callback(State(app): State<AppState>, head: Parts) -> Result<Response, Problem> {
    let provider = provider(&app, &head)?;
    let query = parse_query::<CallbackQuery>(Query::try_from_uri(&head.uri));
    let (broker, is_https) = (&app.broker, is_console_https(provider, &head));
    let cookie = read_attempt(&head.headers, &query.state);
    let outcome = redeem(provider, &query, cookie.as_ref()).await;
    let set_cookies = broker
        .access
        .accept_single_sign_on(outcome, caller::client_address(&app, &head))
        .and_then(|identity| {
            let session = broker.access.issue_session(&identity).unwrap_or_default();
            let set_cookies = app.console.cookie.replace(&session, &head.headers, is_https);
            set_cookies.ok_or_else(|| {
                let message = "the user's groups do not fit into cookies; have the provider send fewer";
                SignOnError::Refused(message.to_owned())
            })
        });
    let used = cookie
        .as_ref()
        .map(|_| cookies::set_cookie(&attempt_cookie_name(&query.state), "; Max-Age=0", "Lax", is_https));
    let response = match set_cookies {
        Ok(set_cookies) => {
            let fragment = cookie.map(|cookie| cookie.fragment).filter(|fragment| fragment.starts_with('#'));
            redirect(
                &format!("{CONSOLE_URL_RELATIVE_TO_CALLBACK}{}", fragment.unwrap_or_default()),
                set_cookies,
            )
        }
        Err(error) => failure_page(&error, CONSOLE_URL_RELATIVE_TO_CALLBACK),
    };
    Ok((AppendHeaders(used), response).into_response())
}

async fn redeem(
    provider: &dyn IdentityProvider,
    query: &CallbackQuery,
    cookie: Option<&AttemptCookie>,
) -> Result<Bearer, SignOnError> {
    let message = match (cookie, &query.code) {
        (Some(cookie), Some(code)) => return provider.redeem(code, &cookie.attempt).await,
        (Some(_), None) => {
            let error = query.error_description.as_ref().or(query.error.as_ref());
            format!(
                "the provider refused the login: {:.255}",
                error.map_or("it sent no code", String::as_str)
            )
        }
        (None, _) => {
            "this browser has not begun this login, or it is used or too old; log in again".to_owned()
        }
    };
    Err(SignOnError::Refused(message))
}

/// Returns the configured identity provider. Both routes are called without a login, so this also checks the `Host` header.
fn provider<'a>(app: &'a AppState, head: &Parts) -> Result<&'a dyn IdentityProvider, Problem> {
    caller::check_host(app, head)?;
    let provider = app.console.provider.as_deref().filter(|_| app.console.mode != ConsoleMode::Off);
    provider.ok_or_else(|| Problem::not_found("this broker has no single sign-on; set http.oidc.issuer"))
}

/// A load balancer that ends TLS on layer 4 adds no header, so only the configured URL shows it.
fn is_console_https(provider: &dyn IdentityProvider, head: &Parts) -> bool {
    let scheme = provider.console_url().and_then(|url| url.split(':').next());
    scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case("https"))
        || cookies::is_https(caller::peer(head).has_tls, &head.headers)
}

/// Treats a malformed query as an empty one. That fails a callback, and makes a login return to the start page.
fn parse_query<T: Default>(query: Result<Query<T>, QueryRejection>) -> T {
    query.map(|Query(query)| query).unwrap_or_default()
}

/// Derives the console's URL from the `Host` header. The provider accepts only registered callbacks, so forging `Host` gains nothing.
pub(crate) fn console_url(app: &AppState, headers: &HeaderMap, is_https: bool) -> String {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    format!("{}://{host}{}/", if is_https { "https" } else { "http" }, app.console.prefix.as_str())
}

fn attempt_cookie_name(state: &str) -> String {
    format!("klamm_oidc_{state}")
}

fn read_attempt(headers: &HeaderMap, state: &str) -> Option<AttemptCookie> {
    let json = BASE64_URL_SAFE_NO_PAD.decode(cookies::find(headers, &attempt_cookie_name(state))?).ok()?;
    serde_json::from_slice::<AttemptCookie>(&json).ok().filter(|cookie| cookie.attempt.state == state)
}

fn redirect(to: &str, set_cookies: SetCookies) -> Response {
    ([(header::CACHE_CONTROL, "no-store")], AppendHeaders(set_cookies), Redirect::to(to)).into_response()
}

fn failure_page(error: &SignOnError, console: &str) -> Response {
    let status = match error {
        SignOnError::Provider(_) => StatusCode::BAD_GATEWAY,
        _ => StatusCode::UNAUTHORIZED,
    };
    let message = error.to_string().replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let page = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>Login failed</title>\
         <h1>Login failed</h1><p>{message}</p><p><a href=\"{console}\">Back to the console</a></p></html>"
    );
    let headers = [
        (header::CACHE_CONTROL, "no-store"),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; frame-ancestors 'none'"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    (status, headers, Html(page)).into_response()
}
