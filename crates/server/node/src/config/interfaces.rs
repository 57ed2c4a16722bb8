//! Derives the settings for HTTP, gRPC and PostgreSQL clients from the configuration.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use klamm_broker::{DelegationTokens, LoginConfig, PlainUsers, Sasl, TokenValidator};
use klamm_http::AllowedHosts;

use super::{Config, Door, is_loopback};

impl Config {
    /// Returns the authentication settings for HTTP, gRPC and PostgreSQL clients.
    pub(crate) fn logins(
        &self,
        listeners: &[&Door],
        tokens: Option<Arc<dyn TokenValidator>>,
        plain_users: PlainUsers,
    ) -> LoginConfig {
        let mut mechanisms = self.enabled_mechanisms();
        let with_sasl = listeners.iter().filter(|listener| listener.protocol.has_sasl());
        let offered: Vec<_> =
            with_sasl.flat_map(|listener| self.of_listener(&listener.name).enabled_mechanisms()).collect();
        // A default must not enable what every listener has turned off.
        if !self.sources.of("sasl.enabled.mechanisms").is_set() && !offered.is_empty() {
            mechanisms.retain(|mechanism| offered.contains(mechanism));
        }
        LoginConfig {
            tokens,
            plain_users,
            http_requires_login: listeners.iter().any(|listener| self.authenticates_clients(listener)),
            mechanisms,
            delegation_tokens: match self.klamm_delegation_tokens.as_str() {
                "disabled" => DelegationTokens::Disabled,
                "enabled" => DelegationTokens::Enabled,
                _ => DelegationTokens::NoBearer,
            },
            first_user: self.reserved_first_user().map(str::to_owned),
            issued_super_users: self.issued_super_users(listeners, offered.contains(&Sasl::Kerberos)),
            token_binding: self.token_binding(),
            shared_users: self
                .sasl_oauthbearer_shared_users
                .split(',')
                .map(|name| name.trim().to_owned())
                .collect(),
            has_groups: self
                .and_of_listeners()
                .any(|config| !config.sasl_oauthbearer_groups_claim_name.is_empty()),
            is_open_on_purpose: self.is_open_on_purpose(),
            session_secret: match self.cluster_secret.as_bytes() {
                [] => Vec::new(),
                secret => klamm_security::session::sign(secret, &[], &[]),
            },
            single_sign_on: self.sign_on_binding(),
            valid_for: Some(Duration::from_millis(self.connections_max_reauth_ms))
                .filter(|time| !time.is_zero()),
        }
    }

    /// Returns the super users whose names a ticket or a certificate can have, and a provider's user too.
    fn issued_super_users(&self, listeners: &[&Door], has_kerberos: bool) -> BTreeSet<String> {
        let maps_certificates = |listener: &&Door| {
            let config = self.of_listener(&listener.name);
            !listener.protocol.has_sasl()
                && config.ssl_client_auth != "none"
                && config.ssl_principal_mapping_rules != "DEFAULT"
        };
        if !has_kerberos && !listeners.iter().any(maps_certificates) {
            return BTreeSet::new();
        }
        let prefixes = self
            .and_of_listeners()
            .flat_map(|one| [one.sasl_oauthbearer_sub_prefix, one.sasl_oauthbearer_fallback_prefix]);
        let prefixes = Vec::from_iter(prefixes.filter(|prefix| !prefix.trim().is_empty()));
        let names = self
            .named_super_users()
            .filter_map(|principal| Some(principal.strip_prefix("User:")?.to_owned()));
        names.filter(|name| !prefixes.iter().any(|prefix| name.starts_with(prefix.trim()))).collect()
    }

    /// Returns the settings that decide which tokens are accepted, and whom they name.
    fn token_binding(&self) -> String {
        const KEYS: [&str; 7] = [
            "expected.issuer",
            "expected.audience",
            "sub.claim.name",
            "sub.prefix",
            "fallback.prefix",
            "groups.claim.name",
            "require.verified.email",
        ];
        let values = |config: Self| {
            KEYS.map(|key| config.get(&format!("sasl.oauthbearer.{key}")).unwrap_or_default()).join(" ")
        };
        Vec::from_iter(BTreeSet::from_iter(self.and_of_listeners().map(values))).join("\n")
    }

    fn enabled_mechanisms(&self) -> Vec<Sasl> {
        self.sasl_enabled_mechanisms.split(',').filter_map(|name| Sasl::named(name.trim())).collect()
    }

    /// Returns the host names that unauthenticated requests to the HTTP listener at `address` may use: those in `http.allowed.hosts`, and
    /// the broker's own.
    pub(crate) fn allowed_hosts(&self, address: &str) -> AllowedHosts {
        let advertised = self.advertised_address.as_deref().unwrap_or_default();
        let lists: [&str; 5] = [&self.http_allowed_hosts, address, &self.listen, advertised, &self.peer_host];
        let addresses = lists.into_iter().flat_map(|list| list.split(','));
        let hosts = addresses.map(|address| address.split_once("://").map_or(address, |(_, host)| host));
        AllowedHosts::new(hosts, !is_loopback(address))
    }
}
