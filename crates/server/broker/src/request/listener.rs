//! The configuration of listeners: their advertised addresses, and how their clients authenticate.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use klamm_bearer::Bearer;
use klamm_kerberos::Acceptor;
use klamm_security::{Mechanism, PrincipalMapper};

use crate::auth::plain_users::PlainUsers;

/// The local address of a request that a broker makes itself. Such a request has no zone.
pub(crate) const INTERNAL_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// A SASL mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sasl {
    /// PLAIN, in which the client sends its password.
    Plain,
    /// SCRAM, in which the client proves that it knows the password without sending it.
    Scram(Mechanism),
    /// OAUTHBEARER, in which the client presents a token from an identity provider.
    Token,
    /// GSSAPI, in which the client presents a Kerberos ticket.
    Kerberos,
}

/// A validator of OAUTHBEARER tokens.
#[async_trait::async_trait]
pub trait TokenValidator: fmt::Debug + Send + Sync {
    /// Validates a token, and returns the identity that it asserts.
    ///
    /// # Errors
    /// If the token is invalid or untrusted. The error gives the reason.
    fn check(&self, token: &str) -> Result<Bearer, klamm_bearer::BadToken>;

    /// Works like [`Self::check`], but waits briefly for the issuer's keys if the token's key is unknown.
    async fn check_with_current_keys(&self, token: &str) -> Result<Bearer, klamm_bearer::BadToken> {
        self.check(token)
    }
}

impl Sasl {
    /// Returns the mechanism's SASL name, such as `PLAIN`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) => mechanism.name(),
            Self::Token => "OAUTHBEARER",
            Self::Kerberos => "GSSAPI",
        }
    }

    /// Returns the mechanism with this SASL name, if it is supported.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "PLAIN" => Some(Self::Plain),
            "OAUTHBEARER" => Some(Self::Token),
            "GSSAPI" => Some(Self::Kerberos),
            _ => Mechanism::named(name).map(Self::Scram),
        }
    }
}

/// The authentication settings for HTTP, gRPC and PostgreSQL's protocol.
#[derive(Debug, Clone, Default)]
pub struct LoginConfig {
    /// The validator of bearer tokens, if one is configured.
    pub tokens: Option<Arc<dyn TokenValidator>>,
    /// The users that the broker's configuration defines. If PLAIN is enabled, they can log in alongside the cluster's users.
    pub plain_users: PlainUsers,
    /// True if HTTP clients must log in. That is the case as soon as any Kafka listener authenticates its clients.
    pub http_requires_login: bool,
    /// The mechanisms that are enabled for HTTP, gRPC and PostgreSQL's protocol.
    pub mechanisms: Vec<Sasl>,
    /// The console's OpenID provider and its client id there, joined into one string. Empty if single sign-on is off.
    pub single_sign_on: String,
    /// The maximum lifetime of a login through these protocols (`connections.max.reauth.ms`).
    pub valid_for: Option<Duration>,
    /// The Kafka clients that may use delegation tokens.
    pub delegation_tokens: crate::DelegationTokens,
    /// A digest of `cluster.secret`, or nothing if that is not set. The signatures of console sessions cover it.
    pub session_secret: Vec<u8>,
    /// The name in `sasl.first.user`, unless `super.users` names that user too. Only its password may make somebody a super user.
    pub first_user: Option<String>,
    /// The users who may log in both with a password and through the identity provider (`sasl.oauthbearer.shared.users`).
    pub shared_users: BTreeSet<String>,
    /// The super users who can log in by Kerberos or a certificate. A provider's user of such a name would get their rights.
    pub issued_super_users: BTreeSet<String>,
    /// The settings for tokens, joined into one string. A session that was made from a token ends when they change.
    pub token_binding: String,
    /// Whether a token can have groups on any listener.
    pub has_groups: bool,
    /// Whether the administrator has set `authorization=none`.
    pub is_open_on_purpose: bool,
}

/// The configuration of one Kafka listener.
#[derive(Debug, Clone, Default)]
pub struct Listener {
    /// The listener's name. Its clients get the addresses of the other brokers' listeners with the same name.
    pub name: String,
    /// The host and port that are advertised to clients. If None, a client gets the address that it connected to.
    pub advertised: Option<(String, u16)>,
    /// True if clients must authenticate with SASL.
    pub has_sasl: bool,
    /// The mechanisms that may be used (`sasl.enabled.mechanisms`).
    pub mechanisms: Vec<Sasl>,
    /// The validator of OAUTHBEARER tokens, if one is configured.
    pub tokens: Option<Arc<dyn TokenValidator>>,
    /// The verifier of Kerberos tickets, if the listener offers GSSAPI.
    pub kerberos: Option<Acceptor>,
    /// If set, only these users can log in with PLAIN. If None, PLAIN accepts the cluster's users.
    pub plain_users: Option<PlainUsers>,
    /// The time after which a client must reauthenticate (`connections.max.reauth.ms`, KIP-368).
    pub login_valid_for: Option<Duration>,
    /// Maps the subject of a client's certificate to a principal (`ssl.principal.mapping.rules`).
    pub principal_mapper: PrincipalMapper,
}

/// The listener and the local address that a client connected to.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) listener: Arc<Listener>,
    /// The address by which the client reached the broker.
    pub(crate) local: SocketAddr,
}

impl Endpoint {
    /// Returns the host and port to advertise to this client.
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
    /// Returns the listener with this name. If there is none, returns a listener with that name and default settings.
    pub fn named(&self, name: &str) -> Arc<Listener> {
        let known = self.0.get(name).cloned();
        known.unwrap_or_else(|| Arc::new(Listener { name: name.to_owned(), ..Listener::default() }))
    }

    /// Returns whether the configuration of any listener has a password for this user.
    pub(crate) fn plain_users(&self) -> impl Iterator<Item = &PlainUsers> {
        self.0.values().flat_map(|listener| &listener.plain_users)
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
