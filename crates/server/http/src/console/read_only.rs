//! Enforces `http.console=read-only`. This is not access control: a program without the console's cookie and header is unaffected.
//!
//! Invariant: an unsafe HTTP method is refused unless [`post_can_be_read_only`] lists the route. If the body decides whether a request is a change,
//! the handler extracts the [`ReadOnlyGuard`] extension and calls it.

use axum::http::{Method, StatusCode};

use crate::problem::Problem;

/// Decides whether a request may make changes.
#[derive(Clone, Copy)]
pub(crate) struct ReadOnlyGuard {
    pub(crate) is_read_only: bool,
}

impl ReadOnlyGuard {
    /// Refuses a change in read-only mode.
    pub(crate) fn check(self, is_change: bool) -> Result<(), Problem> {
        match self.is_read_only && is_change {
            true => Err(Problem::new(StatusCode::FORBIDDEN, "the console is read-only (http.console)")),
            false => Ok(()),
        }
    }

    /// In read-only mode, refuses a request whose method and path show that it is a change.
    pub(crate) fn check_route(self, method: &Method, path: &str) -> Result<(), Problem> {
        self.check(!(method.is_safe() || method == Method::POST && post_can_be_read_only(path)))
    }
}

/// Returns whether a `POST` to this path can be read-only.
fn post_can_be_read_only(path: &str) -> bool {
    let segments: Vec<_> = path.split('/').skip(1).collect();
    matches!(
        segments[..],
        ["api", "v1", "sql" | "apply"]
            | ["api", "v1", "acls", "check"]
            | ["api", "v1", "groups", _, "reset"]
            | ["api", "v1", "mirrors", _, "verification"]
            | ["compatibility", ..]
            | ["subjects", _]
            | ["contexts", _, "compatibility", ..]
            | ["contexts", _, "subjects", _]
    )
}
