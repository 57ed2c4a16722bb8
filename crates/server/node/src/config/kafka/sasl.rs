//! Translates Kafka's SASL settings, whose meaning depends on the listeners and on each other.
//!
//! Invariant: nobody can authenticate who could not authenticate to Kafka with the same settings. Where Kafka's default differs from
//! Klamm's, the translation sets it explicitly.

mod bitnami;
pub(super) mod kerberos;

use super::{Fate, Translated, fate, jaas};
use crate::config::{
    LISTENER_KEYS, Setting, Source,
    address::split_listener_list,
    overrides::{join, normalize_name},
    users,
};

/// The system property that names a JAAS file.
const JAAS_FILE: &str = "java.security.auth.login.config";
const CLIENT_AUTH_KEY: &str = "ssl.client.auth";
const JAAS_CONFIG_KEY: &str = "sasl.jaas.config";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const REAUTH_MS_KEY: &str = "connections.max.reauth.ms";
/// The mechanism names that may follow a listener's name in a key, in the spelling of [`normalize_name`].
const MECHANISM_PREFIXES: [&str; 5] = ["plain", "scram_sha_256", "scram_sha_512", "oauthbearer", "gssapi"];

/// The Kafka settings of one broker, and its client listeners.
pub(super) struct SaslTranslator<'a> {
    all: &'a [Setting],
    /// Each listener's name, in the spelling of [`normalize_name`], and its protocol. `None` if Kafka's settings have no `listeners`.
    listeners: Option<Vec<(String, String)>>,
}

/// The parts of a key `listener.name.LISTENER.KEY` or `listener.name.LISTENER.MECHANISM.KEY`.
#[derive(PartialEq)]
struct ListenerScopedKey {
    listener: String,
    mechanism: Option<String>,
    key: &'static str,
}

impl<'a> SaslTranslator<'a> {
    pub(super) fn new(all: &'a [Setting]) -> Self {
        let mut this = Self { all, listeners: None };
        let list = |key, default| this.get(key).unwrap_or(default).split(',').map(str::trim);
        let protocol = |name: &str| {
            let mut map =
                list("listener.security.protocol.map", "").filter_map(|entry| entry.split_once(':'));
            let mapped = map.rfind(|(known, _)| known.trim().eq_ignore_ascii_case(name));
            mapped.map_or(name, |(_, protocol)| protocol.trim()).to_ascii_uppercase()
        };
        let is_for_clients = |name: &&str| {
            !list("controller.listener.names", "CONTROLLER").any(|of| of.eq_ignore_ascii_case(name))
        };
        let listeners = this.get("listeners").map(|text| {
            let names = split_listener_list(text).map(|(name, _)| name).filter(is_for_clients);
            names.map(|name| (normalize_name(name), protocol(name))).collect()
        });
        this.listeners = listeners;
        this
    }

    /// Translates a SASL setting. Returns `None` if this module does not handle the key.
    pub(super) fn fates(&self, key: &str, value: &str) -> Option<Vec<Fate>> {
        if let Some(fates) = self.translate_kerberos(key, value) {
            return Some(fates);
        }
        let fate = match key {
            JAAS_FILE => translate_jaas_file(value),
            JAAS_CONFIG_KEY => {
                Fate::Ignored("Kafka's brokers read it only behind listener.name.NAME.MECHANISM")
            }
            MECHANISMS if value.contains("GSSAPI") && self.all_listeners_set_mechanisms() => {
                Fate::Ignored("each listener with SASL has its own")
            }
            MECHANISMS => fate(key, value),
            "sasl.oauthbearer.expected.audience" => translate_audience(key, value),
            _ => match self.parse_scoped_key(key) {
                Some(scoped) => self.translate_scoped(&scoped, value),
                None => return self.translate_bitnami(key),
            },
        };
        Some(vec![fate])
    }

    /// Returns explicit settings for Kafka's defaults that differ from Klamm's. They apply only if Kafka's listeners use TLS or SASL.
    /// `klamm_settings` has the settings from Klamm's own layers, which take precedence.
    pub(super) fn defaults(&self, klamm_settings: &[Setting]) -> Vec<(Translated, Source)> {
        let (Some(listeners), Some(Setting { source, .. })) = (&self.listeners, self.setting("listeners"))
        else {
            return Vec::new();
        };
        let mut all = Vec::new();
        let has_authorizer = self.get("authorizer.class.name").or(self.get("authorization")).is_some();
        if !has_authorizer && listeners.iter().any(|(_, protocol)| protocol != "PLAINTEXT") {
            let (key, fate) = ("authorizer.class.name".to_owned(), fate("authorization", "none"));
            all.push((Translated { key, value: String::new(), fate }, Source::KafkaDefault));
        }
        let mut add = |key: &str, value: &str, fate| {
            all.push((Translated { key: key.to_owned(), value: value.to_owned(), fate }, source.clone()));
        };
        // On a SASL listener, only the listener's own key requests client certificates (KIP-684).
        if let Some(client_auth) =
            self.get(CLIENT_AUTH_KEY).filter(|value| !value.eq_ignore_ascii_case("none"))
            && !klamm_settings.iter().any(|one| one.key == CLIENT_AUTH_KEY)
        {
            let with_tls = listeners.iter().filter(|(_, protocol)| protocol == "SASL_SSL");
            let mut keys: Vec<_> = with_tls.map(|(name, _)| join(name, CLIENT_AUTH_KEY)).collect();
            keys.retain(|key| {
                !self
                    .all
                    .iter()
                    .chain(klamm_settings)
                    .any(|one| normalize_name(&one.key) == normalize_name(key))
            });
            if !keys.is_empty() {
                let reason = "as in Kafka, a SASL_SSL listener asks for certificates only by its listener.name.NAME.ssl.client.auth; \
                           the other listeners obey it";
                add(CLIENT_AUTH_KEY, client_auth, Fate::Ignored(reason));
            }
            for key in keys {
                add(&key, "none", fate(&key, "none"));
            }
        }
        if self.is_bitnami() && self.get(MECHANISMS).is_none() && self.sasl_listeners().next().is_some() {
            add(MECHANISMS, bitnami::MECHANISMS, fate(MECHANISMS, bitnami::MECHANISMS));
        } else if self.listeners_without_mechanisms().next().is_some() {
            // Without Kerberos settings, a JAAS file with a keytab stops a container at its start. A properties file does not show which JAAS
            // configuration goes with it.
            let fate = match source {
                _ if self.has_kerberos_settings() => fate(MECHANISMS, "GSSAPI"),
                Source::File { .. } => blocking("a list of mechanisms, because Kafka's default is Kerberos"),
                _ => Fate::Ignored("Kafka's default is Kerberos; Klamm offers its own mechanisms"),
            };
            add(MECHANISMS, "GSSAPI", fate);
        }
        all
    }

    fn translate_scoped(&self, scoped: &ListenerScopedKey, value: &str) -> Fate {
        let ListenerScopedKey { listener, mechanism, key } = scoped;
        let (klamm_key, enabled) = (join(listener, key), self.enabled_mechanisms(listener));
        let is_enabled = |mechanism| enabled.as_ref().is_none_or(|enabled| enabled.contains(mechanism));
        let is_only = |mechanism: &str| enabled.as_ref().is_some_and(|enabled| *enabled == [mechanism]);
        let is_overridden = || {
            let mut stronger = self.scoped_values(listener, key).filter_map(|(mechanism, _)| mechanism);
            stronger.any(|of| if *key == REAUTH_MS_KEY { is_only(&of) } else { of == "oauthbearer" })
        };
        match (mechanism, *key) {
            _ if self.listeners.is_some() && !self.sasl_listeners().any(|name| name == listener) => {
                Fate::Ignored("there is no such listener with SASL")
            }
            (Some(mechanism), _) if !is_enabled(mechanism) => {
                Fate::Ignored("the listener does not have this mechanism")
            }
            (None, JAAS_CONFIG_KEY) => {
                Fate::Ignored("Kafka's brokers read it only behind listener.name.NAME.MECHANISM")
            }
            (Some(mechanism), JAAS_CONFIG_KEY) => self.translate_jaas(listener, mechanism, value),
            (None, MECHANISMS) => fate(&klamm_key, value),
            (None, _) if is_overridden() => Fate::Ignored("the mechanism's own setting overrides it"),
            (Some(mechanism), REAUTH_MS_KEY) if !is_only(mechanism) => {
                blocking("one limit for all mechanisms, in listener.name.NAME.connections.max.reauth.ms")
            }
            (Some(mechanism), _)
                if *key != REAUTH_MS_KEY && (mechanism != "oauthbearer" || *key == MECHANISMS) =>
            {
                blocking("this key without the name of a mechanism")
            }
            (_, "sasl.oauthbearer.expected.audience") => translate_audience(&klamm_key, value),
            _ => fate(&klamm_key, value),
        }
    }

    fn translate_jaas(&self, listener: &str, mechanism: &str, value: &str) -> Fate {
        let expands = self.get("config.providers").is_some();
        match jaas::entry(value).and_then(|entry| jaas::plain_users(&[entry], expands)) {
            Err(error) => blocking(&error.to_string()),
            Ok(all) if mechanism == "plain" => fate(&join(listener, "sasl.plain.users"), &users::write(&all)),
            Ok(_) => Fate::Ignored("Klamm needs no login module for this mechanism"),
        }
    }

    /// Splits a listener-specific SASL key into its parts. In a key from the environment, the listener's name may have dots in place of
    /// underscores.
    fn parse_scoped_key(&self, name: &str) -> Option<ListenerScopedKey> {
        let rest = name.strip_prefix("listener.name.")?;
        let keys = LISTENER_KEYS.into_iter().filter(|key| key.starts_with("sasl.") || *key == REAUTH_MS_KEY);
        let (scope, key) = keys
            .chain([JAAS_CONFIG_KEY])
            .find_map(|key| Some((rest.strip_suffix(key)?.strip_suffix('.')?, key)))?;
        let is_listener = self.listeners.iter().flatten().any(|(name, _)| *name == normalize_name(scope));
        let mut split =
            scope.match_indices('.').map(|(at, _)| (&scope[..at], normalize_name(&scope[at + 1..])));
        Some(match split.find(|(_, mechanism)| MECHANISM_PREFIXES.contains(&mechanism.as_str())) {
            Some((name, of)) if !is_listener => {
                ListenerScopedKey { listener: normalize_name(name), mechanism: Some(of), key }
            }
            _ => ListenerScopedKey { listener: normalize_name(scope), mechanism: None, key },
        })
    }

    /// Returns a listener's values for `key`, each with the mechanism that it is scoped to, if any.
    fn scoped_values(&self, listener: &str, key: &str) -> impl Iterator<Item = (Option<String>, &'a str)> {
        self.all.iter().filter_map(move |one| {
            let scoped =
                self.parse_scoped_key(&one.key).filter(|of| of.listener == listener && of.key == key)?;
            Some((scoped.mechanism, one.value.as_str()))
        })
    }

    /// Returns a listener's mechanisms in the spelling of [`normalize_name`], or `None` if no setting lists them.
    fn enabled_mechanisms(&self, listener: &str) -> Option<Vec<String>> {
        let image_default = self.is_bitnami().then_some(bitnami::MECHANISMS);
        let list = self.listener_mechanisms(listener).or(self.get(MECHANISMS)).or(image_default)?;
        Some(list.split(',').map(|name| normalize_name(name.trim())).collect())
    }

    fn listener_mechanisms(&self, listener: &str) -> Option<&'a str> {
        self.scoped_values(listener, MECHANISMS)
            .filter(|(mechanism, _)| mechanism.is_none())
            .last()
            .map(|(_, list)| list)
    }

    fn all_listeners_set_mechanisms(&self) -> bool {
        self.sasl_listeners().next().is_some()
            && self.sasl_listeners().all(|name| self.listener_mechanisms(name).is_some())
    }

    fn sasl_listeners(&self) -> impl Iterator<Item = &str> {
        let all = self.listeners.iter().flatten();
        all.filter(|(_, protocol)| protocol.starts_with("SASL_")).map(|(name, _)| name.as_str())
    }

    /// Returns the SASL listeners that fall back to Kafka's default mechanism, GSSAPI.
    fn listeners_without_mechanisms(&self) -> impl Iterator<Item = &str> {
        self.sasl_listeners().filter(|name| self.enabled_mechanisms(name).is_none())
    }

    fn setting(&self, key: &str) -> Option<&'a Setting> {
        self.all.iter().rfind(|one| one.key == key)
    }

    fn get(&self, key: &str) -> Option<&'a str> {
        self.setting(key).map(|one| one.value.as_str()).filter(|value| !value.is_empty())
    }
}

fn blocking(expected: &str) -> Fate {
    Fate::Unfit { expected: expected.to_owned() }
}

fn translate_audience(key: &str, value: &str) -> Fate {
    match value.split(',').any(|name| name.trim() == klamm_bearer::ANY_AUDIENCE) {
        true => blocking("the names of audiences, because * is a name in Kafka and stands for any in Klamm"),
        false => fate(key, value),
    }
}

/// Translates the JAAS file named in JVM options. As in Java, the last occurrence wins, and the value may be `=PATH` or a URL.
fn translate_jaas_file(options: &str) -> Fate {
    let named = options.rsplit_once(&format!("{JAAS_FILE}=")).map_or(options, |(_, rest)| rest);
    let path = named.split(char::is_whitespace).next().unwrap_or_default().trim_matches(['=', '"', '\'']);
    match path.strip_prefix("file://").or(path.strip_prefix("file:")).unwrap_or(path) {
        path if path.is_empty() || path.starts_with('-') || path.contains("://") => {
            blocking("the path of a JAAS file")
        }
        path => fate("sasl.jaas.location", path),
    }
}

#[cfg(test)]
mod tests;
