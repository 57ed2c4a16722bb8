//! How the client of a connection logs in (SASL, KIP-43, KIP-152), and for how long that holds (KIP-368).

use std::{net::SocketAddr, sync::Arc, time::Duration};

use klamm_bearer::Bearer;
use klamm_env::busy;
use klamm_model::{FormatLevel, LevelTooLow};
use klamm_security::{Credential, Mechanism, plain, scram};
use parking_lot::Mutex;

use crate::{Broker, Listener, Principal, Tokens, request::listener::Sasl};

/// Whoever guesses passwords waits so long after each.
pub(crate) const FAILURE_DELAY: Duration = Duration::from_millis(100);

/// Why a token of an identity provider is refused. The text is for the client.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    /// The listener has no keys to verify tokens with.
    #[error("OAUTHBEARER is not configured")]
    NotConfigured,
    /// The verifier refused the token, for this reason.
    #[error("{0}")]
    Invalid(klamm_bearer::BadToken),
    /// The token has groups, which the cluster's format level does not allow.
    #[error(transparent)]
    LevelTooLow(#[from] LevelTooLow),
}

/// The state of a connection's client.
pub(crate) struct Login(Mutex<State>);

struct State {
    /// Whether the listener has SASL.
    is_asked: bool,
    /// Who it is. None before it has logged in.
    principal: Option<Principal>,
    /// When it has to log in again.
    until: Option<Duration>,
    exchange: Exchange,
    /// The mechanism of the last exchange, and the user that the client named in it.
    attempt: (&'static str, Option<String>),
    /// The client library's name and version, as it says.
    software: (String, String),
    /// Its next frames are tokens without headers (SaslHandshake v0).
    is_raw: bool,
}

enum Exchange {
    None,
    Chosen(Sasl),
    Scram {
        /// Who it is if the proof is right; None if there is no such user.
        known: Option<Known>,
        pending: Box<scram::AwaitingClientFinal>,
    },
    /// The client was told that its token is not believed. It has to answer before the login fails (RFC 7628).
    BadToken(TokenError),
    /// It gets no further try on this connection.
    Failed,
}

/// Who has logged in.
struct Known {
    principal: Principal,
    /// Until when, by the wall clock in milliseconds, if the mechanism says so.
    until_ms: Option<i64>,
}

impl Known {
    fn for_good(user: &str) -> Self {
        Self { principal: Principal::user(user), until_ms: None }
    }
}

/// Why a client is not taken for who it says it is. Its text may be told to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Refused {
    /// This is not the time for it.
    State(&'static str),
    /// It can't prove it.
    Failed(String),
}

/// What goes back for a token.
pub(crate) struct Step {
    pub(crate) token: Vec<u8>,
    /// How long the login holds, in milliseconds; 0 for as long as the connection, or if it is not complete.
    pub(crate) lifetime_ms: i64,
}

impl Login {
    /// Of a client that connects.
    pub(crate) fn new(is_asked: bool) -> Self {
        let principal = (!is_asked).then(Principal::anonymous);
        let exchange = Exchange::None;
        Self(Mutex::new(State {
            is_asked,
            principal,
            until: None,
            exchange,
            attempt: Default::default(),
            software: Default::default(),
            is_raw: false,
        }))
    }

    /// Of a client that is known.
    pub(crate) fn of(principal: Principal) -> Self {
        let login = Self::new(false);
        login.0.lock().principal = Some(principal);
        login
    }

    /// The client's certificate says who it is. Where clients log in, that does not count.
    pub(crate) fn identify(&self, principal: Principal) {
        let mut state = self.0.lock();
        if !state.is_asked {
            state.principal = Some(principal);
        }
    }

    /// The client's certificate has a name for which there is no rule.
    pub(crate) fn refuse(&self) {
        let mut state = self.0.lock();
        if !state.is_asked {
            state.principal = None;
        }
    }

    /// The client library's name and version.
    pub(crate) fn software(&self) -> (String, String) {
        self.0.lock().software.clone()
    }

    pub(crate) fn set_software(&self, name: &str, version: &str) {
        self.0.lock().software = (name.to_owned(), version.to_owned());
    }

    /// Who the client is; None if it has to log in first.
    pub(crate) fn principal(&self, now: Duration) -> Option<Principal> {
        let state = self.0.lock();
        state.principal.clone().filter(|_| state.until.is_none_or(|until| now < until))
    }

    /// Whether the client never said who it is.
    pub(crate) fn is_unknown(&self) -> bool {
        self.0.lock().principal.is_none()
    }

    /// Whether the next frame is a token without a header.
    pub(crate) fn is_raw(&self) -> bool {
        self.0.lock().is_raw
    }

    /// The client chooses a mechanism. The error is whether this is the time for it.
    pub(crate) fn choose(&self, wanted: &str, enabled: &[Sasl], is_raw: bool) -> Result<bool, Refused> {
        let mut state = self.0.lock();
        let is_time = state.is_asked && matches!(state.exchange, Exchange::None);
        if !is_time {
            return Err(Refused::State("SaslHandshake is not expected now"));
        }
        let Some(chosen) = Sasl::named(wanted).filter(|sasl| enabled.contains(sasl)) else {
            state.exchange = Exchange::Failed;
            return Ok(false);
        };
        (state.exchange, state.is_raw) = (Exchange::Chosen(chosen), is_raw);
        state.attempt = (chosen.name(), None);
        Ok(true)
    }

    /// Takes a token. The end of an exchange gets an audit line.
    pub(crate) fn step(
        &self,
        broker: &Broker,
        listener: &Listener,
        address: SocketAddr,
        token: &[u8],
    ) -> Result<Step, Refused> {
        let mut state = self.0.lock();
        let advanced = state.advance(broker, listener, token).and_then(|(token, known)| {
            match (&state.principal, known) {
                (Some(before), Some(known)) if *before != known.principal => {
                    Err(Refused::Failed("re-authentication can't change the connection's user".to_owned()))
                }
                (_, known) => Ok((token, known)),
            }
        });
        match advanced {
            Ok((token, None)) => Ok(Step { token, lifetime_ms: 0 }),
            Ok((token, Some(known))) => {
                let principal = known.principal;
                broker.log_login(&principal, address, state.attempt.0);
                let valid_for =
                    lifetime(listener.login_valid_for, known.until_ms, broker.env.clock.wall_ms());
                state.until = valid_for.map(|valid_for| broker.env.clock.monotonic() + valid_for);
                (state.principal, state.is_raw) = (Some(principal), false);
                let lifetime_ms = valid_for.map_or(0, |valid_for| valid_for.as_millis() as i64);
                Ok(Step { token, lifetime_ms })
            }
            Err(refused) => {
                if let Refused::Failed(why) = &refused {
                    broker.log_failed_login(state.attempt.1.as_deref(), address, why);
                }
                state.exchange = Exchange::Failed;
                Err(refused)
            }
        }
    }
}

impl State {
    /// The answer, and the user if the login is complete.
    fn advance(
        &mut self,
        broker: &Broker,
        listener: &Listener,
        token: &[u8],
    ) -> Result<(Vec<u8>, Option<Known>), Refused> {
        let invalid = |mechanism: &str| {
            Refused::Failed(format!(
                "Authentication failed during authentication due to invalid credentials with SASL mechanism {mechanism}"
            ))
        };
        let image = broker.local_shards.image.load();
        match std::mem::replace(&mut self.exchange, Exchange::None) {
            Exchange::None | Exchange::Failed => Err(Refused::State("SaslAuthenticate is not expected now")),
            Exchange::Chosen(Sasl::Plain) => {
                let login = plain::read(token).map_err(|why| Refused::Failed(why.to_string()))?;
                self.attempt.1 = Some(login.user.to_owned());
                let is_right = match &listener.plain_users {
                    Some(users) => users.accepts(login.user, login.password),
                    None => broker.verify_password(login.user, login.password, &Mechanism::ALL).is_some(),
                };
                match is_right {
                    true => Ok((Vec::new(), Some(Known::for_good(login.user)))),
                    false => {
                        Err(Refused::Failed("Authentication failed: Invalid username or password".to_owned()))
                    }
                }
            }
            Exchange::Chosen(Sasl::Scram(mechanism)) => {
                let first =
                    scram::ClientFirst::read(token).map_err(|why| Refused::Failed(why.to_string()))?;
                let (user, secret) = (first.user.clone(), image.secret().unwrap_or_default());
                self.attempt.1 = Some(user.clone());
                let token = image.token(&user).filter(|token| token.expires_ms > broker.env.clock.wall_ms());
                let (known, credential) = match (first.is_token, token, image.credential(&user, mechanism)) {
                    (true, Some(token), _) => {
                        let principal = Principal::named(&token.owner).by_token(true);
                        let credential = busy(|| token.credential(mechanism, &secret));
                        (Some(Known { principal, until_ms: Some(token.expires_ms) }), credential)
                    }
                    (false, _, Some(known)) => (Some(Known::for_good(&user)), known.as_ref().clone()),
                    // Whether there is such a user is not told.
                    _ => (None, Credential::decoy(mechanism, &secret, &user)),
                };
                let (pending, token) = first.challenge(mechanism, credential, broker.env.entropy.bytes16());
                self.exchange = Exchange::Scram { known, pending: Box::new(pending) };
                Ok((token, None))
            }
            Exchange::Chosen(Sasl::Token) => {
                let token =
                    klamm_bearer::extract_token(token).map_err(|why| Refused::Failed(why.to_string()))?;
                match broker.check_token(listener.tokens.as_deref(), token) {
                    Ok((principal, expires_ms)) => {
                        Ok((Vec::new(), Some(Known { principal, until_ms: Some(expires_ms) })))
                    }
                    Err(why) => {
                        self.exchange = Exchange::BadToken(why);
                        Ok((br#"{"status":"invalid_token"}"#.to_vec(), None))
                    }
                }
            }
            Exchange::BadToken(why) => {
                Err(Refused::Failed(format!("{}: {why}", r#"{"status":"invalid_token"}"#)))
            }
            Exchange::Scram { known, pending } => {
                let token = pending.finish(token).map_err(|_| invalid("SCRAM"))?;
                known.map(|known| (token, Some(known))).ok_or_else(|| invalid("SCRAM"))
            }
        }
    }
}

/// How long a login holds, on any interface: until its credential expires, and for `limit` at most.
pub(crate) fn lifetime(limit: Option<Duration>, expires_ms: Option<i64>, now_ms: i64) -> Option<Duration> {
    let left_ms = expires_ms.map(|expires_ms| expires_ms.saturating_sub(now_ms).max(0).unsigned_abs());
    limit.into_iter().chain(left_ms.map(Duration::from_millis)).min()
}

impl Broker {
    /// The principal of a token, and when the token expires.
    pub(crate) fn check_token(
        &self,
        tokens: Option<&dyn Tokens>,
        token: &str,
    ) -> Result<(Principal, i64), TokenError> {
        let bearer = tokens.ok_or(TokenError::NotConfigured)?.check(token).map_err(TokenError::Invalid)?;
        Ok((self.principal_of(&bearer)?, bearer.expires_ms))
    }

    /// A broker of an earlier release would drop the groups of a forwarded request, and their denials with them.
    pub(crate) fn principal_of(&self, bearer: &Bearer) -> Result<Principal, LevelTooLow> {
        if !bearer.groups.is_empty() {
            let level = self.local_shards.image.load().format_level();
            level.require(FormatLevel::ROLES, "a token with groups")?;
        }
        Ok(Principal::user(&bearer.user).in_groups(bearer.groups.iter().map(String::as_str)))
    }

    /// The user's credential for one of the mechanisms, if this is its password. Takes about a millisecond.
    pub(crate) fn verify_password(
        &self,
        user: &str,
        password: &str,
        mechanisms: &[Mechanism],
    ) -> Option<(Mechanism, Arc<Credential>)> {
        let image = self.local_shards.image.load();
        let known = |mechanism| Some((mechanism, image.credential(user, mechanism)?));
        let Some((mechanism, credential)) = mechanisms.iter().copied().find_map(known) else {
            // Whoever measures the time does not learn which users there are.
            let mechanism = *mechanisms.first()?;
            let decoy = Credential::decoy(mechanism, &image.secret().unwrap_or_default(), user);
            busy(|| std::hint::black_box(decoy.accepts(mechanism, password)));
            return None;
        };
        busy(|| credential.accepts(mechanism, password)).then(|| (mechanism, Arc::clone(credential)))
    }
}
