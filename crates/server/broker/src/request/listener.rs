//! Listeners, as clients see them.

use std::{collections::BTreeMap, fmt, net::SocketAddr, sync::Arc, time::Duration};

use klamm_bearer::Bearer;
use klamm_security::{Mechanism, PrincipalMapper};

use crate::auth::plain_users::PlainUsers;

/// A way to log in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sasl {
    /// The password as it is (PLAIN).
    Plain,
    /// Without sending the password.
    Scram(Mechanism),
    /// With a token that somebody else issued (OAUTHBEARER).
    Token,
}

/// Who believes tokens.
pub trait Tokens: fmt::Debug + Send + Sync {
    /// Whom a token speaks of; the error says why it is not believed.
    ///
    /// # Errors
    /// If it is not.
    fn check(&self, token: &str) -> Result<Bearer, klamm_bearer::BadToken>;
}

impl Sasl {
    /// The name in SASL.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) => mechanism.name(),
            Self::Token => "OAUTHBEARER",
        }
    }

    /// What has this name.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "PLAIN" => Some(Self::Plain),
            "OAUTHBEARER" => Some(Self::Token),
            _ => Mechanism::named(name).map(Self::Scram),
        }
    }
}

/// How callers log in by HTTP, gRPC and PostgreSQL's protocol.
#[derive(Debug, Clone, Default)]
pub struct Logins {
    /// Who believes tokens, if somebody does.
    pub tokens: Option<Arc<dyn Tokens>>,
    /// The users that the configuration names. They log in besides the cluster's, if PLAIN is enabled.
    pub plain_users: PlainUsers,
    /// Whether those who call by HTTP log in, too: as soon as one listener asks clients who they are.
    pub are_asked_by_http: bool,
    /// The mechanisms that are enabled for HTTP, gRPC and PostgreSQL's protocol.
    pub mechanisms: Vec<Sasl>,
    /// The console's OpenID provider and its client id there, as one text. Empty without single sign-on.
    pub single_sign_on: String,
    /// How long a login by these holds at most (`connections.max.reauth.ms`).
    pub valid_for: Option<Duration>,
}

/// A listener.
#[derive(Debug, Clone, Default)]
pub struct Listener {
    /// Its name. The clients of a listener are told the addresses of the listeners with this name.
    pub name: String,
    /// Where clients are told to connect; None for the address that they reached.
    pub advertised: Option<(String, u16)>,
    /// Whether clients log in by SASL.
    pub has_sasl: bool,
    /// The mechanisms that may be used (`sasl.enabled.mechanisms`).
    pub mechanisms: Vec<Sasl>,
    /// Who verifies the tokens of OAUTHBEARER, if somebody does.
    pub tokens: Option<Arc<dyn Tokens>>,
    /// The only users of PLAIN; None for the cluster's users.
    pub plain_users: Option<PlainUsers>,
    /// After this time a client has to log in again (`connections.max.reauth.ms`, KIP-368).
    pub login_valid_for: Option<Duration>,
    /// Makes principals of the names in clients' certificates.
    pub names: PrincipalMapper,
}

/// Where a client came in.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) listener: Arc<Listener>,
    /// The address by which the client reached the broker.
    pub(crate) local: SocketAddr,
}

impl Endpoint {
    /// Where clients of this listener reach the broker.
    pub(crate) fn address(&self) -> (String, i32) {
        match &self.listener.advertised {
            Some((host, port)) => (host.clone(), i32::from(*port)),
            None => (self.local.ip().to_canonical().to_string(), i32::from(self.local.port())),
        }
    }
}

/// The listeners of a broker, by name.
#[derive(Debug, Clone, Default)]
pub struct Listeners(BTreeMap<String, Arc<Listener>>);

impl Listeners {
    /// The listener of a name; one like it without anything special if there is none.
    pub fn named(&self, name: &str) -> Arc<Listener> {
        let known = self.0.get(name).cloned();
        known.unwrap_or_else(|| Arc::new(Listener { name: name.to_owned(), ..Listener::default() }))
    }
}

impl FromIterator<Listener> for Listeners {
    fn from_iter<T: IntoIterator<Item = Listener>>(all: T) -> Self {
        Self(all.into_iter().map(|listener| (listener.name.clone(), Arc::new(listener))).collect())
    }
}

impl fmt::Display for Sasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
