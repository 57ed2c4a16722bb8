//! The web console: its settings, and what stands in front of all routes of its listener.
//!
//! Contract: the page's files need no login, and hold no data. The page calls the public API; `cookies` carries its logins,
//! `oidc` has its single sign-on, and `read_only` its guard. Redirects are relative, so they work behind a proxy that strips a prefix.

mod assets;
pub(crate) mod cookies;
pub(crate) mod oidc;
pub(crate) mod read_only;

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, Method, Uri, header},
    middleware::Next,
    response::{IntoResponse as _, Redirect, Response},
};
use klamm_broker::{LoginConfig, registry::ROOTS};

use self::{cookies::SessionCookie, oidc::IdentityProvider, read_only::Guard};

/// The first segments of the routes that are not the schema registry's.
const OWN_ROOTS: [&str; 6] = ["api", "livez", "metrics", "readyz", "sql", "startupz"];

/// The values of `http.console`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsoleMode {
    /// Users do what their rights allow.
    On,
    /// The console's changes are refused.
    ReadOnly,
    /// There is no page, and no login by cookie.
    Off,
}

/// `http.path.prefix`: empty, or a path without a slash at its end.
#[derive(Debug, Clone, Default)]
pub struct PathPrefix(String);

impl PathPrefix {
    /// None unless it is a plain path that hides no route.
    pub fn parse(text: &str) -> Option<Self> {
        let path = text.strip_suffix('/').unwrap_or(text);
        if path.is_empty() {
            return Some(Self::default());
        }
        let segments: Vec<_> = path.strip_prefix('/')?.split('/').collect();
        let is_plain = |segment: &&str| {
            !matches!(*segment, "" | "." | "..")
                && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
        };
        let hides_routes = OWN_ROOTS.contains(&segments[0]) || ROOTS.contains(&segments[0]);
        (segments.iter().all(is_plain) && !hides_routes).then(|| Self(path.to_owned()))
    }

    /// The path.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// None if the target is not below the prefix.
    fn strip(&self, uri: &Uri) -> Option<Uri> {
        let rest = uri.path_and_query()?.as_str().strip_prefix(&self.0)?;
        (!self.0.is_empty() && rest.starts_with('/')).then(|| rest.parse().ok())?
    }
}

/// The console of one broker.
pub struct Console {
    pub(crate) mode: ConsoleMode,
    pub(crate) logins: LoginConfig,
    pub(crate) cookie: SessionCookie,
    pub(crate) provider: Option<Arc<dyn IdentityProvider>>,
    prefix: PathPrefix,
}

impl Console {
    /// The cluster's id names the cookie, because browsers send it to all ports of a host.
    pub fn new(
        mode: ConsoleMode,
        prefix: PathPrefix,
        logins: LoginConfig,
        cluster: u128,
        provider: Option<Arc<dyn IdentityProvider>>,
    ) -> Self {
        Self { mode, logins, cookie: SessionCookie::new(cluster), provider, prefix }
    }

    /// The guard for a request with these headers.
    pub(crate) fn guard(&self, headers: &HeaderMap) -> Guard {
        Guard { is_read_only: self.mode == ConsoleMode::ReadOnly && self.has_sent(headers) }
    }

    /// Whether a request comes from the page, or with its login.
    fn has_sent(&self, headers: &HeaderMap) -> bool {
        is_scripted(headers) || !self.cookie.read(headers).is_empty()
    }

    /// The response, if the request is for a file of the page.
    fn file(&self, request: &Request) -> Option<Response> {
        if self.mode == ConsoleMode::Off || !matches!(*request.method(), Method::GET | Method::HEAD) {
            return None;
        }
        assets::respond(request.uri().path(), request.headers())
    }
}

fn is_scripted(headers: &HeaderMap) -> bool {
    headers.contains_key("x-requested-with")
}

/// Takes the prefix off, and serves the page. All else goes on to the routes.
pub(crate) async fn front(State(console): State<Arc<Console>>, mut request: Request, next: Next) -> Response {
    let path = request.uri().path();
    if path == console.prefix.0
        && let Some((_, last)) = path.rsplit_once('/')
    {
        return Redirect::temporary(&format!("./{last}/")).into_response();
    }
    // With the prefix `/console`, the files of the page at `/` only seem to be below it.
    if let Some(uri) = console.prefix.strip(request.uri()).filter(|_| !assets::has_path(path)) {
        *request.uri_mut() = uri;
    }
    let is_root = request.uri().path() == "/" && console.mode != ConsoleMode::Off;
    let mut response = match console.file(&request) {
        Some(response) => response,
        None => pass_on(&console, request, next).await,
    };
    if is_root {
        response.headers_mut().append(header::VARY, HeaderValue::from_static("Accept"));
    }
    response
}

async fn pass_on(console: &Console, request: Request, next: Next) -> Response {
    let (is_scripted, is_own) = (is_scripted(request.headers()), console.has_sent(request.headers()));
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    if is_scripted {
        // The browser would show a login dialog of its own.
        headers.remove(header::WWW_AUTHENTICATE);
    }
    if is_own {
        // A shared cache takes only `Authorization` for a login, not a cookie.
        headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    }
    response
}
