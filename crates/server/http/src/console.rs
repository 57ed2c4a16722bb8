//! The web console's settings, and the middleware in front of all routes on its listener.
//!
//! Contract: the console's static files need no login and contain no data. The page calls the public API. `cookies` carries its sessions,
//! `oidc` implements single sign-on, and `read_only` enforces read-only mode. Redirects are relative, so they work behind a proxy that
//! strips a prefix.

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

use self::{cookies::SessionCookie, oidc::IdentityProvider, read_only::ReadOnlyGuard};

/// The first path segments of all routes other than the schema registry's.
const NON_REGISTRY_PATH_ROOTS: [&str; 7] = ["api", "livez", "metrics", "readyz", "sql", "startupz", "stopz"];

/// The values of `http.console`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsoleMode {
    /// Users can do whatever their permissions allow.
    On,
    /// Changes from the console are refused.
    ReadOnly,
    /// The console is not served, and cookie logins are disabled.
    Off,
}

/// The value of `http.path.prefix`: empty, or a path without a trailing slash.
#[derive(Debug, Clone, Default)]
pub struct PathPrefix(String);

impl PathPrefix {
    /// Parses a prefix. Returns `None` unless it is a plain path that shadows no route.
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
        let hides_routes = NON_REGISTRY_PATH_ROOTS.contains(&segments[0]) || ROOTS.contains(&segments[0]);
        (segments.iter().all(is_plain) && !hides_routes).then(|| Self(path.to_owned()))
    }

    /// Returns the prefix as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Removes the prefix from `uri`. Returns `None` if the URI is not below the prefix.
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
    /// Creates the console. The cookie's name includes the cluster id, because browsers send cookies to all ports of a host.
    pub fn new(
        mode: ConsoleMode,
        prefix: PathPrefix,
        logins: LoginConfig,
        cluster: u128,
        provider: Option<Arc<dyn IdentityProvider>>,
    ) -> Self {
        Self { mode, logins, cookie: SessionCookie::new(cluster), provider, prefix }
    }

    /// Returns the read-only guard for a request with these headers.
    pub(crate) fn guard(&self, headers: &HeaderMap) -> ReadOnlyGuard {
        ReadOnlyGuard { is_read_only: self.mode == ConsoleMode::ReadOnly && self.is_from_console(headers) }
    }

    /// Returns whether a request comes from the console's page, or carries its session cookie.
    fn is_from_console(&self, headers: &HeaderMap) -> bool {
        has_requested_with_header(headers) || !self.cookie.read(headers).is_empty()
    }

    /// Returns the response if the request is for one of the console's static files.
    fn file(&self, request: &Request) -> Option<Response> {
        if self.mode == ConsoleMode::Off || !matches!(*request.method(), Method::GET | Method::HEAD) {
            return None;
        }
        assets::respond(request.uri().path(), request.headers())
    }
}

fn has_requested_with_header(headers: &HeaderMap) -> bool {
    headers.contains_key("x-requested-with")
}

/// Middleware that strips the path prefix and serves the console's files. All other requests go on to the routes.
pub(crate) async fn middleware(
    State(console): State<Arc<Console>>,
    mut request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    if path == console.prefix.0
        && let Some((_, last)) = path.rsplit_once('/')
    {
        return Redirect::temporary(&format!("./{last}/")).into_response();
    }
    // With the prefix `/console`, the files of the page at `/` only appear to be below the prefix, so do not strip it from them.
    if let Some(uri) = console.prefix.strip(request.uri()).filter(|_| !assets::has_path(path)) {
        *request.uri_mut() = uri;
    }
    let is_root = request.uri().path() == "/" && console.mode != ConsoleMode::Off;
    let mut response = match console.file(&request) {
        Some(response) => response,
        None => run_route(&console, request, next).await,
    };
    if is_root {
        response.headers_mut().append(header::VARY, HeaderValue::from_static("Accept"));
    }
    response
}

async fn run_route(console: &Console, request: Request, next: Next) -> Response {
    let (has_requested_with_header, is_from_console) =
        (has_requested_with_header(request.headers()), console.is_from_console(request.headers()));
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    if has_requested_with_header {
        // With this header, the browser would show its own login dialog.
        headers.remove(header::WWW_AUTHENTICATE);
    }
    if is_from_console {
        // Shared caches treat only requests with `Authorization` as authenticated, not those with a cookie.
        headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    }
    response
}
