//! A client's credentials: a password, bearer tokens or Kerberos. `connection::sasl` logs in with them.

use std::{collections::BTreeMap, fmt, future::ready, sync::Arc};

use futures_util::future::{BoxFuture, FutureExt as _};
use klamm_kerberos::Initiator;
use klamm_security::Mechanism;

use crate::{Error, Result};

/// The credentials for a SASL login with a password.
#[derive(Clone)]
pub struct Login {
    /// The user's name.
    pub user: String,
    /// The password.
    pub password: String,
    /// The SCRAM mechanism; None for PLAIN, which sends the password itself.
    pub mechanism: Option<Mechanism>,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Login({})", self.user)
    }
}

/// Why a callback gave no token, or withheld it from a broker.
type Refusal = Box<dyn std::error::Error + Send + Sync>;
type TokenCallback = dyn Fn() -> BoxFuture<'static, std::result::Result<String, Refusal>> + Send + Sync;
type BrokerCheck = dyn Fn(&str) -> std::result::Result<(), Refusal> + Send + Sync;

/// The issuer of a source's tokens, which determines the SASL mechanism.
#[derive(Clone)]
pub(crate) enum Issuer {
    Bearer(Arc<TokenCallback>),
    Kerberos(Initiator),
}

/// A source of tokens for OAUTHBEARER or GSSAPI: see [`Client::with_token`](crate::Client::with_token).
#[derive(Clone)]
pub struct TokenSource {
    pub(crate) issuer: Issuer,
    pub(crate) check: Arc<BrokerCheck>,
    /// The SASL extensions in their wire form, each with its terminator.
    pub(crate) extensions: Arc<str>,
}

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenSource")
    }
}

impl TokenSource {
    /// Creates a source that always returns this token. Calls fail once the token has expired.
    pub fn fixed(token: impl Into<String>) -> Self {
        let token: String = token.into();
        Self::from_fn(move || ready(Ok(token.clone())))
    }

    /// Creates a source that calls `callback` for each login: on every new connection, and before a session expires. The callback returns a
    /// token or an error. Tokens are not cached here.
    pub fn from_fn<F, T>(callback: F) -> Self
    where
        F: Fn() -> T + Send + Sync + 'static,
        T: Future<Output = std::result::Result<String, Refusal>> + Send + 'static,
    {
        Self::new(Issuer::Bearer(Arc::new(move || callback().boxed())))
    }

    /// Creates a source that logs in with Kerberos (GSSAPI). It needs MIT's library at run time. It has no bearer token, so [`Self::token`]
    /// fails, and it sends no extensions.
    pub fn kerberos(initiator: Initiator) -> Self {
        Self::new(Issuer::Kerberos(initiator))
    }

    fn new(issuer: Issuer) -> Self {
        Self { issuer, check: Arc::new(|_| Ok(())), extensions: "".into() }
    }

    /// Calls `check` with the `host:port` of each broker before it gets a token or a ticket, because a cluster can advertise any address.
    /// [`Self::token`] passes an empty address.
    pub fn with_check(
        self,
        check: impl Fn(&str) -> std::result::Result<(), Refusal> + Send + Sync + 'static,
    ) -> Self {
        Self { check: Arc::new(check), ..self }
    }

    /// Sends these SASL extensions (KIP-342) with each token. Returns None if a name is `auth` or has other characters than letters, or if
    /// a value is not printable ASCII.
    pub fn with_extensions(self, extensions: &BTreeMap<String, String>) -> Option<Self> {
        let mut encoded = String::new();
        for (name, value) in extensions {
            let is_name =
                !name.is_empty() && name != "auth" && name.bytes().all(|byte| byte.is_ascii_alphabetic());
            let is_value = !value.is_empty() && value.bytes().all(|byte| (b' '..=b'~').contains(&byte));
            if !is_name || !is_value {
                return None;
            }
            encoded.extend([name.as_str(), "=", value.as_str(), "\u{1}"]);
        }
        Some(Self { extensions: encoded.into(), ..self })
    }

    /// Returns the token for the next login, with surrounding whitespace trimmed.
    pub async fn token(&self) -> Result<String> {
        self.token_for("").await
    }

    /// Returns the token for a login at `address`.
    pub(crate) async fn token_for(&self, address: &str) -> Result<String> {
        let Issuer::Bearer(callback) = &self.issuer else {
            return Err(Error::Other(
                "only Kafka listeners accept Kerberos; use a password or a token".to_owned(),
            ));
        };
        let refused = |reason| Error::Other(format!("can't get a token: {reason}"));
        (self.check)(address).map_err(refused)?;
        let token = callback().await.map_err(refused)?;
        let token = token.trim();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            let reason = "the token is empty, or has spaces or other characters that no bearer token has";
            return Err(Error::Other(reason.to_owned()));
        }
        Ok(token.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tokens_are_trimmed_and_checked() {
        assert_eq!(TokenSource::fixed("a.b.c\n").token().await.unwrap(), "a.b.c");
        for bad in ["", "\n", "Bearer a", "a\u{1}b=c"] {
            assert!(TokenSource::fixed(bad).token().await.is_err(), "{bad:?}");
        }
        let failing = TokenSource::from_fn(|| ready(Err("it is Sunday".into())));
        assert_eq!(failing.token().await.unwrap_err().to_string(), "can't get a token: it is Sunday");
    }
}
