//! Translates the user variables of Bitnami's image. Its script writes the users into each listener's JAAS configuration for PLAIN, and
//! stores them for SCRAM at the first start.
//!
//! Left out: the image's default password. A user without an explicit password is not created.

use super::{
    Fate, JAAS_CONFIG_KEY, JAAS_FILE, SaslTranslator, Source, blocking, fate, join, normalize_name, users,
};

/// The image's default of `sasl.enabled.mechanisms`.
pub(super) const MECHANISMS: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";

const CLIENT_USERS_KEY: &str = "client.users";
const CLIENT_PASSWORDS_KEY: &str = "client.passwords";
const BROKER_PASSWORD_KEY: &str = "inter.broker.password";
const DEFAULT_USER: &str = "user";

impl SaslTranslator<'_> {
    pub(super) fn is_bitnami(&self) -> bool {
        let is_theirs =
            |source: &Source| matches!(source, Source::Environment(name) if name.starts_with("KAFKA_CFG_"));
        self.all.iter().any(|one| is_theirs(&one.source) || one.key == CLIENT_PASSWORDS_KEY)
    }

    /// Translates a variable with users or passwords. The first of [`CLIENT_USERS_KEY`], [`CLIENT_PASSWORDS_KEY`] and [`BROKER_PASSWORD_KEY`] that is set carries the
    /// outcome for all three.
    pub(super) fn translate_bitnami(&self, key: &str) -> Option<Vec<Fate>> {
        let keys = [CLIENT_USERS_KEY, CLIENT_PASSWORDS_KEY, BROKER_PASSWORD_KEY];
        if !keys.contains(&key) {
            return None;
        }
        if keys.into_iter().find(|key| self.get(key).is_some()) != Some(key) {
            return Some(Vec::new());
        }
        if self.sasl_listeners().next().is_none() {
            return Some(vec![Fate::Ignored("no listener has SASL")]);
        }
        let Some(clients) = self.client_users() else {
            return Some(vec![blocking(
                "a password in KAFKA_CLIENT_PASSWORDS for each of KAFKA_CLIENT_USERS",
            )]);
        };
        let fates: Vec<_> =
            self.plain_user_settings(&clients).into_iter().chain(self.scram_user_setting(clients)).collect();
        Some(if fates.is_empty() { vec![Fate::Ignored("no listener takes these users")] } else { fates })
    }

    /// Returns the client users with their passwords, or `None` if the two lists differ in length.
    fn client_users(&self) -> Option<users::Users> {
        let words = |list: Option<&str>| -> Vec<String> {
            let words = list.unwrap_or_default().split([',', ';', ' ', '\t']);
            words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
        };
        let passwords = self.get(CLIENT_PASSWORDS_KEY);
        let (names, passwords) =
            (words(self.get(CLIENT_USERS_KEY).or(passwords.and(Some(DEFAULT_USER)))), words(passwords));
        (names.len() == passwords.len()).then(|| names.into_iter().zip(passwords).collect())
    }

    /// Returns the name and password of the inter-broker user, which operators also log in as.
    fn inter_broker_user(&self) -> Option<(String, String)> {
        let name = self.get("inter.broker.user").unwrap_or(DEFAULT_USER);
        Some((name.to_owned(), self.get(BROKER_PASSWORD_KEY)?.to_owned()))
    }

    fn plain_user_settings(&self, clients: &[(String, String)]) -> Vec<Fate> {
        if self.get(JAAS_FILE).is_some_and(|options| options.contains("/kafka_jaas.conf")) {
            return Vec::new();
        }
        let between_brokers = normalize_name(self.get("inter.broker.listener.name").unwrap_or("INTERNAL"));
        let has_jaas = |name: &str| {
            self.scoped_values(name, JAAS_CONFIG_KEY).any(|(of, _)| of.as_deref() == Some("plain"))
        };
        let listeners = self
            .sasl_listeners()
            .filter(|name| self.listener_offers_mechanism(name, "plain") && !has_jaas(name));
        let of_listener = |name: &str| {
            let own = self.inter_broker_user().filter(|_| name == between_brokers);
            let all: Vec<_> = clients.iter().cloned().chain(own).collect();
            fate(&join(name, "sasl.plain.users"), &users::write(&all))
        };
        listeners.map(of_listener).collect()
    }

    fn scram_user_setting(&self, mut all: users::Users) -> Option<Fate> {
        let between_brokers = self.get("sasl.mechanism.inter.broker.protocol").unwrap_or_default();
        all.extend(self.inter_broker_user().filter(|_| between_brokers.starts_with("SCRAM")));
        let is_offered = self.sasl_listeners().any(|name| self.listener_offers_mechanism(name, "scram"));
        (is_offered && !all.is_empty()).then(|| fate("sasl.initial.users", &users::write(&all)))
    }

    fn listener_offers_mechanism(&self, listener: &str, mechanism: &str) -> bool {
        self.enabled_mechanisms(listener).unwrap_or_default().iter().any(|name| name.starts_with(mechanism))
    }
}
