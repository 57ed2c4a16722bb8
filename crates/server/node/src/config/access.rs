//! Derives the settings for token claims, Kerberos names, single sign-on and the audit topic from the configuration.

use std::time::Duration;

use klamm_bearer::{NamingRules, TokenRules};
use klamm_model::TopicName;
use klamm_security::KerberosRules;
use url::Url;

use super::{Config, ConfigError, Door, Source, is_loopback};

/// The console's settings as a client of an OpenID provider.
pub(crate) struct OidcSettings {
    pub(crate) issuer: String,
    pub(crate) client_id: String,
    pub(crate) client_secret: Option<String>,
    pub(crate) scopes: Vec<String>,
    /// The console's public URL, with a trailing slash.
    pub(crate) console_url: Option<String>,
    pub(crate) required_group: Option<String>,
    pub(crate) session: Duration,
}

/// Whether secrets may be sent to this URL: it uses HTTPS, or HTTP to a loopback address.
pub(crate) fn is_safe_for_secrets(url: &Url) -> bool {
    url.scheme() == "https"
        || url.scheme() == "http" && is_loopback(&format!("{}:0", url.host_str().unwrap_or_default()))
}

fn non_empty(text: &str) -> Option<String> {
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

impl Config {
    /// Returns the validation rules for an issuer's tokens. OAUTHBEARER and single sign-on read the same claims, so a user has one
    /// principal.
    pub(crate) fn token_rules(&self, issuer: String, audiences: Vec<String>) -> TokenRules {
        TokenRules {
            issuer,
            audiences,
            user_claim: self.sasl_oauthbearer_sub_claim_name.clone(),
            groups_claim: non_empty(&self.sasl_oauthbearer_groups_claim_name),
            skew_ms: self.sasl_oauthbearer_clock_skew_seconds * 1000,
        }
    }

    /// Returns the issuer that tokens must have. Providers sign the tokens of all their tenants with one key set, so there is no default.
    pub(crate) fn token_issuer(&self) -> Result<String, ConfigError> {
        non_empty(&self.sasl_oauthbearer_expected_issuer).ok_or_else(|| {
            let expected =
                "the claim iss of your provider's tokens, since sasl.oauthbearer.jwks.endpoint.url is set";
            self.bad_value_error("sasl.oauthbearer.expected.issuer", "", expected)
        })
    }

    /// Fails if a listener, or else HTTP, would accept tokens without knowing their issuer.
    pub(super) fn check_token_issuers(&self, listeners: &[Door]) -> Result<(), ConfigError> {
        let with_sasl = listeners.iter().filter(|listener| listener.protocol.has_sasl());
        let mut offering = Vec::from_iter(with_sasl.map(|listener| self.of_listener(&listener.name)));
        offering.retain(|config| config.sasl_enabled_mechanisms.contains("OAUTHBEARER"));
        if offering.is_empty() {
            offering.push(self.clone());
        }
        let mut with_keys =
            offering.iter().filter(|config| !config.sasl_oauthbearer_jwks_endpoint_url.is_empty());
        with_keys.try_for_each(|config| config.token_issuer().map(drop))
    }

    /// Returns the principals in `super.users`.
    pub(crate) fn named_super_users(&self) -> impl Iterator<Item = String> {
        self.super_users.split(';').filter_map(non_empty)
    }

    /// Returns the name in `sasl.first.user`, if only that key makes it a super user.
    pub(crate) fn reserved_first_user(&self) -> Option<&str> {
        let (name, _) = self.sasl_first_user.split_once(':')?;
        self.named_super_users()
            .all(|principal| principal.strip_prefix("User:") != Some(name))
            .then_some(name)
    }

    /// Whether the administrator has set `authorization=none`, and has not just left out Kafka's authorizer.
    pub(crate) fn is_open_on_purpose(&self) -> bool {
        self.authorization == "none" && *self.sources.of("authorization") != Source::KafkaDefault
    }

    pub(crate) fn naming_rules(&self) -> NamingRules {
        let mut rules = NamingRules::default();
        self.sasl_oauthbearer_sub_prefix.trim().clone_into(&mut rules.prefix);
        rules.fallback = non_empty(&self.sasl_oauthbearer_fallback_claim_name)
            .map(|claim| (claim, self.sasl_oauthbearer_fallback_prefix.trim().to_owned()));
        rules.requires_verified_email = self.sasl_oauthbearer_require_verified_email;
        rules
    }

    /// Returns the settings whose change ends the sessions of single sign-on. It is empty without a provider.
    pub(crate) fn sign_on_binding(&self) -> String {
        let Some(issuer) = non_empty(&self.http_oidc_issuer) else { return String::new() };
        let email = if self.sasl_oauthbearer_require_verified_email { "verified" } else { "" };
        let parts: [&str; 5] = [
            &issuer,
            &self.http_oidc_client_id,
            &self.http_oidc_required_group,
            &self.sasl_oauthbearer_sub_prefix,
            email,
        ];
        parts.map(str::trim).join(" ").trim().to_owned()
    }

    /// Returns the rules that map Kerberos principals to user names.
    pub(crate) fn kerberos_rules(&self) -> Result<KerberosRules, ConfigError> {
        let text = &self.sasl_kerberos_principal_to_local_rules;
        KerberosRules::parse(text).map_err(|error| {
            self.bad_value_error(
                "sasl.kerberos.principal.to.local.rules",
                text,
                &format!("valid rules: {error}"),
            )
        })
    }

    /// Returns the single sign-on settings, or `None` if single sign-on is not configured.
    pub(crate) fn oidc_settings(&self, listeners: &[&Door]) -> Result<Option<OidcSettings>, ConfigError> {
        let bad_issuer =
            |expected| self.bad_value_error("http.oidc.issuer", &self.http_oidc_issuer, expected);
        let (issuer, client_id) =
            match (non_empty(&self.http_oidc_issuer), non_empty(&self.http_oidc_client_id)) {
                (None, None) => return Ok(None),
                (None, Some(_)) => {
                    return Err(bad_issuer("the provider's URL, since http.oidc.client.id is set"));
                }
                (Some(_), None) => {
                    return Err(self.bad_value_error(
                        "http.oidc.client.id",
                        "",
                        "the console's id at the provider",
                    ));
                }
                (Some(issuer), Some(client_id)) => (issuer, client_id),
            };
        if !Url::parse(&issuer).is_ok_and(|url| is_safe_for_secrets(&url) && url.query().is_none()) {
            return Err(bad_issuer("an https:// URL, or http:// on this machine"));
        }
        if !listeners.iter().any(|listener| self.authenticates_clients(listener)) {
            return Err(bad_issuer(
                "no value, since no listener authenticates clients and so the console needs no login",
            ));
        }
        let console_url =
            non_empty(&self.http_oidc_console_url).map(|url| format!("{}/", url.trim_end_matches('/')));
        let is_plain =
            |url: Url| ["http", "https"].contains(&url.scheme()) && url.query().or(url.fragment()).is_none();
        if console_url.as_ref().is_some_and(|url| !Url::parse(url).is_ok_and(is_plain)) {
            let expected = "a URL such as https://kafka.example.com/console";
            return Err(self.bad_value_error("http.oidc.console.url", &self.http_oidc_console_url, expected));
        }
        let required_group = non_empty(&self.http_oidc_required_group);
        if required_group.is_some() && non_empty(&self.sasl_oauthbearer_groups_claim_name).is_none() {
            let expected = "a claim such as groups, since http.oidc.required.group is set";
            return Err(self.bad_value_error("sasl.oauthbearer.groups.claim.name", "", expected));
        }
        let scopes =
            self.http_oidc_scopes.split([',', ' ']).filter_map(non_empty).filter(|scope| scope != "openid");
        Ok(Some(OidcSettings {
            issuer,
            client_id,
            client_secret: non_empty(&self.http_oidc_client_secret),
            scopes: ["openid".to_owned()].into_iter().chain(scopes).collect(),
            console_url,
            required_group,
            session: Duration::from_millis(self.http_oidc_session_ms),
        }))
    }

    /// Returns the name of the audit topic, or `None` if there is none.
    pub(crate) fn audit_topic_name(&self) -> Result<Option<TopicName>, ConfigError> {
        let Some(name) = non_empty(&self.audit_topic) else { return Ok(None) };
        let parsed = TopicName::parse(&name).map(Some);
        parsed.map_err(|_| self.bad_value_error("audit.topic", &name, "a topic's name, such as _audit"))
    }
}
