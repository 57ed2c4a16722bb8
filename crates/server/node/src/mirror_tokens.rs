//! Provides the tokens with which mirrors log in at their sources: from an OAuth token endpoint, or signed for Amazon MSK (`docs/adr/0064`).
//!
//! Invariant: a mirror's settings are untrusted. The broker calls only the token endpoints that its configuration lists, and signs with
//! its own AWS credentials only for the hosts that its configuration lists. Both are checked at every login. The same holds for
//! Kerberos, where only the configuration chooses the keytab, the principal and the service name (`docs/adr/0077`).

mod msk;

use std::{future::ready, net::IpAddr, sync::Arc};

use aws_credential_types::Credentials;
use klamm_client::TokenSource;
use klamm_env::Env;
use klamm_http_client::oauth::{ClientCredentials, Grant, SecretPlacement};
use klamm_kerberos::{CredentialSource, Initiator};
use klamm_mirror::{Sasl, Tls, TokenEndpoint, TokenProvider};
use url::Url;

use crate::{config::Config, stores};

/// A login that the broker's configuration does not allow.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum NotAllowed {
    // The URL is not quoted, because it may contain a secret.
    #[error("the token endpoint is not in klamm.mirror.allowed.token.urls; add it on every broker")]
    TokenEndpoint,
    #[error("the token endpoint must be an http or https URL")]
    TokenUrl,
    #[error(
        "the broker may not use its AWS credentials at {0:.255}; add the host to klamm.mirror.allowed.aws.hosts on every broker, or give the mirror an access key"
    )]
    Host(String),
    #[error("the broker uses its AWS credentials only over TLS, and only with the system's CA certificates")]
    UnverifiedHost,
    #[error("the host is not in klamm.mirror.allowed.kerberos.hosts; add it on every broker")]
    KerberosHost,
    #[error(
        "the mirror names another principal than klamm.mirror.kerberos.principal; set that key on every broker"
    )]
    KerberosPrincipal,
}

#[derive(Debug, thiserror::Error)]
#[error("the broker has no AWS credentials: {0}")]
struct NoAwsIdentity(stores::AwsIdentityError);

/// The broker's implementation of [`TokenProvider`].
pub(crate) struct MirrorTokens {
    env: Env,
    allowed_token_urls: String,
    allowed_aws_hosts: Arc<str>,
    aws_identity: Arc<stores::AwsIdentity>,
    allowed_kerberos_hosts: Arc<str>,
    kerberos_principal: String,
    kerberos: Initiator,
}

impl MirrorTokens {
    pub(crate) fn new(env: &Env, config: &Config) -> Self {
        let non_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let keytab = non_empty(&config.klamm_mirror_kerberos_keytab);
        Self {
            env: env.clone(),
            allowed_token_urls: config.klamm_mirror_allowed_token_urls.clone(),
            allowed_aws_hosts: config.klamm_mirror_allowed_aws_hosts.as_str().into(),
            aws_identity: Arc::new(stores::AwsIdentity::new(stores::environment())),
            allowed_kerberos_hosts: config.klamm_mirror_allowed_kerberos_hosts.as_str().into(),
            kerberos_principal: config.klamm_mirror_kerberos_principal.clone(),
            kerberos: Initiator::new(
                config.klamm_mirror_kerberos_service_name.clone(),
                non_empty(&config.klamm_mirror_kerberos_principal),
                keytab.map_or(CredentialSource::DefaultCache, CredentialSource::Keytab),
            ),
        }
    }
}

impl TokenProvider for MirrorTokens {
    fn client_credentials(&self, sasl: &Sasl, endpoint: &TokenEndpoint) -> TokenSource {
        let refuse = |reason: NotAllowed| TokenSource::from_fn(move || ready(Err(reason.clone().into())));
        if !self.allowed_token_urls.split(',').any(|url| url.trim() == endpoint.url) {
            return refuse(NotAllowed::TokenEndpoint);
        }
        let Some(url) =
            Url::parse(&endpoint.url).ok().filter(|url| ["http", "https"].contains(&url.scheme()))
        else {
            return refuse(NotAllowed::TokenUrl);
        };
        let grant = Grant {
            endpoint: url,
            id: sasl.user.clone(),
            secret: sasl.password.0.clone(),
            scope: endpoint.scope.clone(),
            placement: if endpoint.urlencode {
                SecretPlacement::EncodedHeader
            } else {
                SecretPlacement::PlainHeader
            },
        };
        let tokens = Arc::new(ClientCredentials::new(&self.env, grant));
        TokenSource::from_fn(move || {
            let tokens = Arc::clone(&tokens);
            async move { Ok(tokens.token().await?) }
        })
    }

    fn kerberos(&self, sasl: &Sasl) -> TokenSource {
        let allowed_hosts = Arc::clone(&self.allowed_kerberos_hosts);
        let is_own_principal = sasl.user.is_empty() || sasl.user == self.kerberos_principal;
        TokenSource::kerberos(self.kerberos.clone()).with_check(move |address| {
            match (is_listed(&allowed_hosts, address), is_own_principal) {
                (false, _) => Err(NotAllowed::KerberosHost.into()),
                (_, false) => Err(NotAllowed::KerberosPrincipal.into()),
                _ => Ok(()),
            }
        })
    }

    fn aws_iam(&self, sasl: &Sasl, region: &str, tls: Option<&Tls>) -> TokenSource {
        let (clock, region) = (Arc::clone(&self.env.clock), region.to_owned());
        let sign = move |keys| Ok(msk::sign_token(keys, &region, clock.wall_ms())?);
        if !sasl.user.is_empty() {
            let keys = Credentials::new(&sasl.user, &sasl.password.0, None, None, "mirror");
            return TokenSource::from_fn(move || ready(sign(keys.clone())));
        }
        // With a CA of the user's choice, TLS would not prove that the peer is the allowed host.
        let is_host_verified = tls.is_some_and(|tls| tls.ca.is_none());
        let (allowed_hosts, identity) = (Arc::clone(&self.allowed_aws_hosts), Arc::clone(&self.aws_identity));
        TokenSource::from_fn(move || {
            let (identity, sign) = (Arc::clone(&identity), sign.clone());
            async move {
                let keys = identity.credentials().await.map_err(NoAwsIdentity)?;
                sign(Credentials::new(&keys.key_id, &keys.secret_key, keys.token.clone(), None, "broker"))
            }
        })
        .with_check(move |address| Ok(check_aws_host(&allowed_hosts, address, is_host_verified)?))
    }
}

/// Whether `address` is in a list of hosts, each with or without a port. With a leading dot, an entry stands for the subdomains.
fn is_listed(allowed_hosts: &str, address: &str) -> bool {
    let address = address.to_ascii_lowercase();
    let host = address.rsplit_once(':').map_or("", |(host, _)| host);
    allowed_hosts.to_ascii_lowercase().split(',').map(str::trim).any(|entry| {
        let matches = |name: &str| name == entry || (entry.starts_with('.') && name.ends_with(entry));
        entry.len() > 1 && (matches(host) || matches(&address))
    })
}

/// Checks that `address` may receive a token of the broker's own AWS identity.
fn check_aws_host(allowed_hosts: &str, address: &str, is_host_verified: bool) -> Result<(), NotAllowed> {
    if !is_listed(allowed_hosts, address) {
        return Err(NotAllowed::Host(address.to_ascii_lowercase()));
    }
    let host = address.rsplit_once(':').map_or("", |(host, _)| host);
    let is_loopback = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    if is_host_verified || is_loopback { Ok(()) } else { Err(NotAllowed::UnverifiedHost) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_and_verified_hosts_get_the_brokers_identity() {
        let check =
            |address, is_verified| check_aws_host(".Shop.example, one.example:9098,.,", address, is_verified);
        for address in ["b-1.shop.example:9098", "ONE.example:9098"] {
            assert_eq!(check(address, true), Ok(()));
            assert_eq!(check(address, false), Err(NotAllowed::UnverifiedHost));
        }
        for address in ["workshop.example:9098", "b.shop.example.test:9098", "one.example:1", "a.test.:1", ""]
        {
            assert_eq!(check(address, true), Err(NotAllowed::Host(address.to_owned())));
        }
    }
}
