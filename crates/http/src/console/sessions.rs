//! Logins by cookie.
//!
//! Contract: a cookie is 256 random bits, and only this broker's memory knows whose it is. A session ends with its login (the password,
//! the token, `connections.max.reauth.ms`), or after [`LIFETIME_MAX`]. Beyond the limits, a new session ends the oldest.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::http::{HeaderMap, header};
use klamm_broker::{Broker, Identity};
use klamm_env::Env;

const LIFETIME_MAX: Duration = Duration::from_secs(12 * 60 * 60);
const SESSIONS_MAX: usize = 10_000;
const SESSIONS_PER_USER_MAX: usize = 32;

/// The sessions of a broker.
pub(crate) struct Sessions {
    cookie_name: String,
    lifetime: Duration,
    /// By the cookie's first half. The time of a search tells nothing about the second.
    open: Mutex<BTreeMap<u128, Session>>,
}

struct Session {
    /// The cookie's second half.
    secret: u128,
    identity: Identity,
    /// By the monotonic clock.
    until: Duration,
}

impl Sessions {
    pub(crate) fn new(cookie_name: String, login_valid_for: Option<Duration>) -> Self {
        let lifetime = login_valid_for.map_or(LIFETIME_MAX, |limit| limit.min(LIFETIME_MAX));
        Self { cookie_name, lifetime, open: Mutex::default() }
    }

    /// Begins a session, and returns the value of `Set-Cookie`.
    pub(crate) fn begin(&self, identity: Identity, env: &Env, is_https: bool) -> String {
        let [id, secret] = [(); 2].map(|()| u128::from_le_bytes(env.entropy.bytes16()));
        let now = env.clock.monotonic();
        let mut open = self.lock();
        open.retain(|_, session| now < session.until);
        let is_users = |session: &Session| session.identity.principal == identity.principal;
        let has_too_many = open.values().filter(|session| is_users(session)).count() >= SESSIONS_PER_USER_MAX;
        if has_too_many || open.len() >= SESSIONS_MAX {
            let candidates = open.iter().filter(|(_, session)| !has_too_many || is_users(session));
            if let Some((&oldest, _)) = candidates.min_by_key(|(_, session)| session.until) {
                open.remove(&oldest);
            }
        }
        open.insert(id, Session { secret, identity, until: now + self.lifetime });
        self.set_cookie(&format!("{id:032x}{secret:032x}"), is_https)
    }

    /// Ends the request's session, and returns the value of `Set-Cookie` that deletes the cookie.
    pub(crate) fn end(&self, headers: &HeaderMap, is_https: bool) -> String {
        let mut open = self.lock();
        for (id, secret) in self.cookies(headers).filter_map(halves) {
            if open.get(&id).is_some_and(|session| session.secret == secret) {
                open.remove(&id);
            }
        }
        self.set_cookie("; Max-Age=0", is_https)
    }

    /// The login of the request's session, if that still holds. Rights are decided by `address`, the request's own.
    pub(crate) fn find(
        &self,
        headers: &HeaderMap,
        broker: &Broker,
        address: SocketAddr,
        now: Duration,
    ) -> Option<Identity> {
        self.cookies(headers).filter_map(halves).find_map(|(id, secret)| {
            let mut open = self.lock();
            let session = open.get(&id).filter(|session| session.secret == secret)?;
            if now >= session.until || broker.reauthenticate(&session.identity).is_none() {
                open.remove(&id);
                return None;
            }
            // Not the renewed login: a stream must end when the first one does.
            let mut identity = session.identity.clone();
            identity.address = address;
            Some(identity)
        })
    }

    /// Whether the request has this broker's cookie, be it valid or not.
    pub(crate) fn has_cookie(&self, headers: &HeaderMap) -> bool {
        self.cookies(headers).next().is_some()
    }

    fn cookies<'a>(&'a self, headers: &'a HeaderMap) -> impl Iterator<Item = &'a str> {
        // The cookies of other programs on the host need not be UTF-8.
        let lines = headers.get_all(header::COOKIE).into_iter();
        let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        pairs.filter_map(|pair| {
            str::from_utf8(pair).ok()?.trim().strip_prefix(&self.cookie_name)?.strip_prefix('=')
        })
    }

    /// The path is `/`, since a prefix that a proxy strips is not known here.
    fn set_cookie(&self, value: &str, is_https: bool) -> String {
        let secure = if is_https { "; Secure" } else { "" };
        format!("{}={value}; Path=/; HttpOnly; SameSite=Strict{secure}", self.cookie_name)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u128, Session>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn halves(cookie: &str) -> Option<(u128, u128)> {
    let (id, secret) = cookie.split_at_checked(32)?;
    Some((u128::from_str_radix(id, 16).ok()?, u128::from_str_radix(secret, 16).ok()?))
}
