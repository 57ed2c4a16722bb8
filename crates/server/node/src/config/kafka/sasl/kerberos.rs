//! Translates Kafka's Kerberos settings. The service name and the rules have the same keys in Klamm.

use super::{Fate, JAAS_CONFIG_KEY, SaslTranslator, blocking, fate, jaas, join};

/// The system property that names Java's `krb5.conf`.
pub(crate) const KRB5_CONF_PROPERTY: &str = "java.security.krb5.conf";
/// Prefixes of the keys that tune how Java renews its own ticket. They place no requirement on clients.
const TICKET_RENEWAL_KEY_PREFIXES: [&str; 3] =
    ["sasl.kerberos.kinit.", "sasl.kerberos.min.time.", "sasl.kerberos.ticket."];
pub(crate) const TICKET_RENEWAL_REASON: &str =
    "Klamm's brokers accept tickets with their keytab, and need no ticket of their own";

pub(crate) fn is_ticket_renewal_key(key: &str) -> bool {
    TICKET_RENEWAL_KEY_PREFIXES.iter().any(|prefix| key.contains(prefix))
}

impl SaslTranslator<'_> {
    /// Whether a setting shows that Kafka's default mechanism, GSSAPI, is meant.
    pub(super) fn has_kerberos_settings(&self) -> bool {
        self.all.iter().any(|one| one.key.contains("sasl.kerberos.") || one.key.contains(".gssapi."))
    }

    /// Translates a Kerberos setting. Returns `None` if the general rules apply to the key.
    pub(super) fn translate_kerberos(&self, key: &str, value: &str) -> Option<Vec<Fate>> {
        if is_ticket_renewal_key(key) {
            return Some(vec![Fate::Ignored(TICKET_RENEWAL_REASON)]);
        }
        // The file's default realm decides which principals the rule DEFAULT admits.
        if key == KRB5_CONF_PROPERTY {
            return Some(vec![match self.sasl_listeners().any(|name| self.offers_kerberos(name)) {
                true => {
                    blocking("the same path in the variable KRB5_CONFIG, which the Kerberos library reads")
                }
                false => Fate::Ignored("no listener has GSSAPI"),
            }]);
        }
        let scoped = self.parse_scoped_key(key)?;
        if scoped.mechanism.as_deref() != Some("gssapi") || !self.offers_kerberos(&scoped.listener) {
            return None;
        }
        let set = |key: &str, value: &str| fate(&join(&scoped.listener, key), value);
        match scoped.key {
            JAAS_CONFIG_KEY => Some(match jaas::entry(value).and_then(|entry| entry.service_keys()) {
                Ok((keytab, principal)) => {
                    vec![set("sasl.kerberos.keytab", &keytab), set("sasl.kerberos.principal", &principal)]
                }
                Err(error) => vec![blocking(&error.to_string())],
            }),
            "sasl.kerberos.service.name" => Some(vec![set(scoped.key, value)]),
            _ => None,
        }
    }

    fn offers_kerberos(&self, listener: &str) -> bool {
        (self.listeners.is_none() || self.sasl_listeners().any(|name| name == listener))
            && self.enabled_mechanisms(listener).is_none_or(|all| all.iter().any(|name| name == "gssapi"))
    }
}
