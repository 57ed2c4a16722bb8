//! The defaults that changed in this release, for `klamm config check` before an upgrade. `CHANGELOG.md` has the steps.

use super::{Config, Door, TlsMode};

impl Config {
    /// Returns a sentence for each changed default that affects this configuration.
    pub fn changed_defaults(&self) -> Vec<String> {
        let (is_default, listeners) =
            (|key| !self.sources.of(key).is_set(), self.listeners().unwrap_or_default());
        let mut notes = Vec::new();
        for (key, address) in self.http_ports() {
            if is_default("http.ssl") && self.http_tls(address) == TlsMode::Required {
                notes.push(format!(
                    "{key} ({address}) requires TLS, because a listener has it; set http.ssl=optional while its clients switch, or \
                     http.ssl=false behind a proxy"
                ));
            }
        }
        let has_peers = self.cluster_seed_only
            || self.cluster_bootstrap_expect > 0
            || !(self.cluster_seeds.is_empty() && self.cluster_brokers.is_empty())
            || [&self.store, &self.store_meta, &self.store_log]
                .iter()
                .any(|url| url.contains("://") && !url.starts_with("file:"));
        let with_tokens = Vec::from_iter(
            self.and_of_listeners().filter(|config| !config.sasl_oauthbearer_jwks_endpoint_url.is_empty()),
        );
        let has_provider = !(with_tokens.is_empty() && self.http_oidc_issuer.is_empty());
        let names_by_email =
            self.and_of_listeners().any(|config| config.sasl_oauthbearer_sub_claim_name == "email");
        let has_logins = listeners.iter().any(|listener| self.authenticates_clients(listener));
        let issues_names = |listener: &Door| match listener.protocol.has_sasl() {
            true => self.of_listener(&listener.name).sasl_enabled_mechanisms.contains("GSSAPI"),
            false => self.authenticates_clients(listener),
        };
        let checks = [
            (
                has_peers && is_default("peer.ssl") && self.peer_tls() == TlsMode::Required,
                "brokers require TLS between them, because a listener has it; upgrade a running cluster with peer.ssl=optional, and \
                 remove that in a second rolling restart",
            ),
            (
                with_tokens.iter().any(|config| config.sasl_oauthbearer_expected_audience.is_empty()),
                "every cluster refuses tokens that have an audience, unless sasl.oauthbearer.expected.audience names it",
            ),
            (
                has_provider && names_by_email && is_default("sasl.oauthbearer.require.verified.email"),
                "a name from the claim email needs email_verified; if the provider never sends that, set \
                 sasl.oauthbearer.require.verified.email=false",
            ),
            (
                has_provider
                    && self.sasl_oauthbearer_sub_prefix.is_empty()
                    && is_default("sasl.oauthbearer.shared.users"),
                "the identity provider can't log in a user who has a password here, unless sasl.oauthbearer.shared.users names that user",
            ),
            (
                !with_tokens.is_empty() && is_default("klamm.delegation.tokens"),
                "a login with a provider's token gets no delegation tokens, unless you set klamm.delegation.tokens=enabled",
            ),
            (
                self.reserved_first_user().is_some() && listeners.iter().any(issues_names),
                "no certificate or Kerberos ticket logs in with the name of sasl.first.user, unless super.users names that user too",
            ),
            (
                !has_logins
                    && self.authorization == "auto"
                    && !(self.sasl_first_user.is_empty() && self.sasl_initial_users.is_empty()),
                "an upgraded cluster that has users does not start without a listener that authenticates, unless you set authorization=none",
            ),
        ];
        notes.extend(checks.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned()));
        notes
    }
}
