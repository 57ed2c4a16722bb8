//! The cookies that carry a console session. The broker signs and verifies the session itself.
//!
//! Browsers limit a cookie to 4 KB, so the session of a user with many groups continues in `NAME.1`, `NAME.2` and so on.

use axum::http::{HeaderMap, HeaderName, header};

const COOKIE_PART_BYTES: usize = 3800;
/// The maximum number of cookies for one session, which must fit into the 64 KiB of a request's headers.
const COOKIES_PER_SESSION_MAX: usize = 12;
/// The maximum number of sessions read from one request, because each costs a signature check.
const SESSIONS_PER_REQUEST_MAX: usize = 8;

/// A list of `Set-Cookie` headers.
pub(crate) type SetCookies = Vec<(HeaderName, String)>;

/// The session cookie of a cluster.
pub(crate) struct SessionCookie {
    name: String,
}

impl SessionCookie {
    pub(super) fn new(cluster: u128) -> Self {
        Self { name: format!("klamm_{cluster:032x}") }
    }

    /// Returns the sessions that a request carries, whether valid or not. A browser sends several if another path or a parent domain also
    /// has one.
    pub(crate) fn read(&self, headers: &HeaderMap) -> Vec<String> {
        let rest = || (1..COOKIES_PER_SESSION_MAX).map_while(|index| find(headers, &self.part_name(index)));
        let whole = |first: &str| match first.len() {
            COOKIE_PART_BYTES => rest().fold(first.to_owned(), |session, part| session + part),
            _ => first.to_owned(),
        };
        find_all(headers, &self.name).take(SESSIONS_PER_REQUEST_MAX).map(whole).collect()
    }

    /// Returns the headers that replace the request's session with `session`, or `None` if it is too large.
    pub(crate) fn replace(&self, session: &str, request: &HeaderMap, is_https: bool) -> Option<SetCookies> {
        let parts = session.as_bytes().chunks(COOKIE_PART_BYTES).map(String::from_utf8_lossy);
        let mut cookies: Vec<_> =
            parts.enumerate().map(|(index, part)| self.set(index, &part, is_https)).collect();
        let used = Some(cookies.len()).filter(|used| *used <= COOKIES_PER_SESSION_MAX)?;
        // A single sign-on callback carries no strict cookies, so it can't see a stale next part, which would be appended. Always delete
        // that part.
        let is_continued = session.len() >= COOKIE_PART_BYTES;
        cookies.extend(is_continued.then(|| self.set(used, "; Max-Age=0", is_https)));
        cookies.extend(self.delete_parts_from(used + usize::from(is_continued), request, is_https));
        Some(cookies)
    }

    /// Returns the headers that delete the request's session cookies.
    pub(crate) fn delete(&self, request: &HeaderMap, is_https: bool) -> SetCookies {
        self.delete_parts_from(0, request, is_https)
    }

    fn delete_parts_from(&self, first: usize, request: &HeaderMap, is_https: bool) -> SetCookies {
        let present = (first..COOKIES_PER_SESSION_MAX)
            .filter(|index| *index == 0 || find(request, &self.part_name(*index)).is_some());
        present.map(|index| self.set(index, "; Max-Age=0", is_https)).collect()
    }

    fn set(&self, index: usize, value: &str, is_https: bool) -> (HeaderName, String) {
        set_cookie(&self.part_name(index), value, "Strict", is_https)
    }

    fn part_name(&self, index: usize) -> String {
        if index == 0 { self.name.clone() } else { format!("{}.{index}", self.name) }
    }
}

/// Builds a `Set-Cookie` header. Its path is `/`, because the broker does not know a prefix that a proxy strips.
pub(super) fn set_cookie(name: &str, value: &str, same_site: &str, is_https: bool) -> (HeaderName, String) {
    let secure = if is_https { "; Secure" } else { "" };
    (header::SET_COOKIE, format!("{name}={value}; Path=/; HttpOnly; SameSite={same_site}{secure}"))
}

/// Returns the value of the request's first cookie with this name.
pub(super) fn find<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    find_all(headers, name).next()
}

fn find_all<'a>(headers: &'a HeaderMap, name: &str) -> impl Iterator<Item = &'a str> {
    // The cookies of other programs on the host need not be UTF-8.
    let lines = headers.get_all(header::COOKIE).into_iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.filter_map(move |pair| str::from_utf8(pair).ok()?.trim().strip_prefix(name)?.strip_prefix('='))
}

/// Returns whether the browser's own connection uses TLS. `has_tls` is true if the connection to this broker does.
pub(crate) fn is_https(has_tls: bool, headers: &HeaderMap) -> bool {
    let forwarded = headers.get("x-forwarded-proto").and_then(|value| value.to_str().ok()?.split(',').next());
    let origin = headers.get(header::ORIGIN);
    has_tls
        || origin.is_some_and(|origin| origin.as_bytes().starts_with(b"https://"))
        || forwarded.is_some_and(|scheme| scheme.trim().eq_ignore_ascii_case("https"))
}

#[cfg(test)]
#[test]
fn long_session_is_split_and_its_parts_are_replaced() {
    let (cookie, long) = (SessionCookie::new(1), "a".repeat(2 * COOKIE_PART_BYTES + 1));
    let mut request = HeaderMap::new();
    let first = cookie.replace(&long, &HeaderMap::new(), false).unwrap();
    assert!(first.iter().map(|(_, set)| set.contains("Max-Age=0")).eq([false, false, false, true]));
    for (_, set) in &first[..3] {
        request.append(header::COOKIE, set.split(';').next().unwrap().parse().unwrap());
    }
    assert_eq!(cookie.read(&request), [long]);
    let replaced = cookie.replace("short", &request, false).unwrap();
    assert!(replaced.iter().map(|(_, set)| set.contains("Max-Age=0")).eq([false, true, true]));
    assert!(
        cookie
            .replace(&"a".repeat(COOKIES_PER_SESSION_MAX * COOKIE_PART_BYTES + 1), &request, false)
            .is_none()
    );
}
