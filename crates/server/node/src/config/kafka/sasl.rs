//! Kafka's settings for logins, whose meaning depends on the listeners and on each other.
//!
//! Invariant: nobody logs in who could not log in to Kafka with the same settings. Where Kafka's default is not Klamm's, it is written out.

mod bitnami;

use super::{Fate, Translated, fate, jaas};
use crate::config::{
    LISTENER_KEYS, Setting, Source,
    address::entries,
    overrides::{join, normal},
    users,
};

/// The system property that names a JAAS file.
const JAAS_FILE: &str = "java.security.auth.login.config";
const CLIENT_AUTH: &str = "ssl.client.auth";
const JAAS: &str = "sasl.jaas.config";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const REAUTH: &str = "connections.max.reauth.ms";
/// What may follow a listener's name in a key, as [`normal`] spells it.
const PREFIXES: [&str; 5] = ["plain", "scram_sha_256", "scram_sha_512", "oauthbearer", "gssapi"];

/// The settings of one broker, and its listeners for clients.
pub(super) struct Sasl<'a> {
    all: &'a [Setting],
    /// Names as [`normal`] spells them, and protocols. None if Kafka's settings have no `listeners`.
    listeners: Option<Vec<(String, String)>>,
}

/// `listener.name.LISTENER.KEY` or `listener.name.LISTENER.MECHANISM.KEY`.
#[derive(PartialEq)]
struct Scoped {
    listener: String,
    mechanism: Option<String>,
    key: &'static str,
}

impl<'a> Sasl<'a> {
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
            let names = entries(text).map(|(name, _)| name).filter(is_for_clients);
            names.map(|name| (normal(name), protocol(name))).collect()
        });
        this.listeners = listeners;
        this
    }

    /// What becomes of a setting, if it is one of these.
    pub(super) fn fates(&self, key: &str, value: &str) -> Option<Vec<Fate>> {
        let fate = match key {
            JAAS_FILE => jaas_file(value),
            JAAS => Fate::Ignored("Kafka's brokers read it only behind listener.name.NAME.MECHANISM"),
            MECHANISMS if value.contains("GSSAPI") && self.all_have_own_mechanisms() => {
                Fate::Ignored("each listener with SASL has its own")
            }
            MECHANISMS => mechanisms(key, value),
            "sasl.oauthbearer.expected.audience" => audience(key, value),
            _ if key.contains("sasl.kerberos.") && self.without_mechanisms().next().is_none() => {
                Fate::Ignored("it is for GSSAPI, which sasl.enabled.mechanisms must not have")
            }
            _ => match self.scoped(key) {
                Some(scoped) => self.of_listener(&scoped, value),
                None => return self.of_bitnami(key),
            },
        };
        Some(vec![fate])
    }

    /// Kafka's defaults that are not Klamm's. They hold only for listeners of Kafka's that have TLS or SASL.
    /// `own` has the settings of Klamm's own layers, which are stronger.
    pub(super) fn defaults(&self, own: &[Setting]) -> Vec<(Translated, Source)> {
        let (Some(listeners), Some(Setting { source, .. })) = (&self.listeners, self.setting("listeners"))
        else {
            return Vec::new();
        };
        let mut all = Vec::new();
        let mut add = |key: &str, value: &str, fate| {
            all.push((Translated { key: key.to_owned(), value: value.to_owned(), fate }, source.clone()));
        };
        let has_authorizer = self.get("authorizer.class.name").or(self.get("authorization")).is_some();
        if !has_authorizer && listeners.iter().any(|(_, protocol)| protocol != "PLAINTEXT") {
            add("authorizer.class.name", "", fate("authorization", "none"));
        }
        // With SASL, only the listener's own key asks for certificates (KIP-684).
        if let Some(asked) = self.get(CLIENT_AUTH).filter(|value| !value.eq_ignore_ascii_case("none"))
            && !own.iter().any(|one| one.key == CLIENT_AUTH)
        {
            let with_tls = listeners.iter().filter(|(_, protocol)| protocol == "SASL_SSL");
            let mut keys: Vec<_> = with_tls.map(|(name, _)| join(name, CLIENT_AUTH)).collect();
            keys.retain(|key| !self.all.iter().chain(own).any(|one| normal(&one.key) == normal(key)));
            if !keys.is_empty() {
                let why = "as in Kafka, a SASL_SSL listener asks for certificates only by its listener.name.NAME.ssl.client.auth; \
                           the other listeners obey it";
                add(CLIENT_AUTH, asked, Fate::Ignored(why));
            }
            for key in keys {
                add(&key, "none", fate(&key, "none"));
            }
        }
        if self.is_bitnami() && self.get(MECHANISMS).is_none() && self.with_sasl().next().is_some() {
            add(MECHANISMS, bitnami::MECHANISMS, fate(MECHANISMS, bitnami::MECHANISMS));
        } else if self.without_mechanisms().next().is_some() {
            // A container with Kerberos is refused for its JAAS, but a file does not tell which JAAS goes with it.
            let fate = match source {
                Source::File { .. } => unfit("a list of mechanisms, because Kafka's default is Kerberos"),
                _ => Fate::Ignored("Kafka's default is Kerberos; Klamm offers its own mechanisms"),
            };
            add(MECHANISMS, "GSSAPI", fate);
        }
        all
    }

    fn of_listener(&self, scoped: &Scoped, value: &str) -> Fate {
        let Scoped { listener, mechanism, key } = scoped;
        let (ours, enabled) = (join(listener, key), self.enabled(listener));
        let is_enabled = |mechanism| enabled.as_ref().is_none_or(|enabled| enabled.contains(mechanism));
        let is_only = |mechanism: &str| enabled.as_ref().is_some_and(|enabled| *enabled == [mechanism]);
        let is_overridden = || {
            let mut stronger = self.of_scope(listener, key).filter_map(|(mechanism, _)| mechanism);
            stronger.any(|of| if *key == REAUTH { is_only(&of) } else { of == "oauthbearer" })
        };
        match (mechanism, *key) {
            _ if self.listeners.is_some() && !self.with_sasl().any(|name| name == listener) => {
                Fate::Ignored("there is no such listener with SASL")
            }
            (Some(mechanism), _) if !is_enabled(mechanism) => {
                Fate::Ignored("the listener does not have this mechanism")
            }
            (None, JAAS) => Fate::Ignored("Kafka's brokers read it only behind listener.name.NAME.MECHANISM"),
            (Some(mechanism), JAAS) => self.of_jaas(listener, mechanism, value),
            (None, MECHANISMS) => mechanisms(&ours, value),
            (None, _) if is_overridden() => Fate::Ignored("the mechanism's own setting overrides it"),
            (Some(mechanism), REAUTH) if !is_only(mechanism) => {
                unfit("one limit for all mechanisms, in listener.name.NAME.connections.max.reauth.ms")
            }
            (Some(mechanism), _) if *key != REAUTH && (mechanism != "oauthbearer" || *key == MECHANISMS) => {
                unfit("this key without the name of a mechanism")
            }
            (_, "sasl.oauthbearer.expected.audience") => audience(&ours, value),
            _ => fate(&ours, value),
        }
    }

    fn of_jaas(&self, listener: &str, mechanism: &str, value: &str) -> Fate {
        let expands = self.get("config.providers").is_some();
        match jaas::entry(value).and_then(|entry| jaas::plain_users(&[entry], expands)) {
            Err(error) => unfit(&error.to_string()),
            Ok(all) if mechanism == "plain" => fate(&join(listener, "sasl.plain.users"), &users::write(&all)),
            Ok(_) => Fate::Ignored("Klamm needs no login module for this mechanism"),
        }
    }

    /// The parts of a listener's key about SASL. From the environment, a listener's name may have dots for underscores.
    fn scoped(&self, name: &str) -> Option<Scoped> {
        let rest = name.strip_prefix("listener.name.")?;
        let keys = LISTENER_KEYS.into_iter().filter(|key| key.starts_with("sasl.") || *key == REAUTH);
        let (scope, key) =
            keys.chain([JAAS]).find_map(|key| Some((rest.strip_suffix(key)?.strip_suffix('.')?, key)))?;
        let is_listener = self.listeners.iter().flatten().any(|(name, _)| *name == normal(scope));
        let mut split = scope.match_indices('.').map(|(at, _)| (&scope[..at], normal(&scope[at + 1..])));
        Some(match split.find(|(_, mechanism)| PREFIXES.contains(&mechanism.as_str())) {
            Some((name, of)) if !is_listener => Scoped { listener: normal(name), mechanism: Some(of), key },
            _ => Scoped { listener: normal(scope), mechanism: None, key },
        })
    }

    /// The values that a listener has for a key, each with the mechanism that it is for.
    fn of_scope(&self, listener: &str, key: &str) -> impl Iterator<Item = (Option<String>, &'a str)> {
        self.all.iter().filter_map(move |one| {
            let scoped = self.scoped(&one.key).filter(|of| of.listener == listener && of.key == key)?;
            Some((scoped.mechanism, one.value.as_str()))
        })
    }

    /// The mechanisms of a listener as [`normal`] spells them, if a setting names them.
    fn enabled(&self, listener: &str) -> Option<Vec<String>> {
        let of_image = self.is_bitnami().then_some(bitnami::MECHANISMS);
        let list = self.own_mechanisms(listener).or(self.get(MECHANISMS)).or(of_image)?;
        Some(list.split(',').map(|name| normal(name.trim())).collect())
    }

    fn own_mechanisms(&self, listener: &str) -> Option<&'a str> {
        self.of_scope(listener, MECHANISMS)
            .filter(|(mechanism, _)| mechanism.is_none())
            .last()
            .map(|(_, list)| list)
    }

    fn all_have_own_mechanisms(&self) -> bool {
        self.with_sasl().next().is_some() && self.with_sasl().all(|name| self.own_mechanisms(name).is_some())
    }

    fn with_sasl(&self) -> impl Iterator<Item = &str> {
        let all = self.listeners.iter().flatten();
        all.filter(|(_, protocol)| protocol.starts_with("SASL_")).map(|(name, _)| name.as_str())
    }

    /// The listeners that have Kafka's default mechanism, GSSAPI.
    fn without_mechanisms(&self) -> impl Iterator<Item = &str> {
        self.with_sasl().filter(|name| self.enabled(name).is_none())
    }

    fn setting(&self, key: &str) -> Option<&'a Setting> {
        self.all.iter().rfind(|one| one.key == key)
    }

    fn get(&self, key: &str) -> Option<&'a str> {
        self.setting(key).map(|one| one.value.as_str()).filter(|value| !value.is_empty())
    }
}

fn unfit(expected: &str) -> Fate {
    Fate::Unfit { expected: expected.to_owned() }
}

/// To leave a mechanism out would lock its clients out.
fn mechanisms(key: &str, value: &str) -> Fate {
    match value.contains("GSSAPI") {
        true => unfit(
            "a list without GSSAPI, because Klamm has no Kerberos; move its clients to another mechanism",
        ),
        false => fate(key, value),
    }
}

fn audience(key: &str, value: &str) -> Fate {
    match value.split(',').any(|name| name.trim() == klamm_bearer::ANY_AUDIENCE) {
        true => unfit("the names of audiences, because * is a name in Kafka and stands for any in Klamm"),
        false => fate(key, value),
    }
}

/// The file that options of Java name. As in Java, the last one holds, and it may be `=PATH` or a URL.
fn jaas_file(options: &str) -> Fate {
    let named = options.rsplit_once(&format!("{JAAS_FILE}=")).map_or(options, |(_, rest)| rest);
    let path = named.split(char::is_whitespace).next().unwrap_or_default().trim_matches(['=', '"', '\'']);
    match path.strip_prefix("file://").or(path.strip_prefix("file:")).unwrap_or(path) {
        path if path.is_empty() || path.starts_with('-') || path.contains("://") => {
            unfit("the path of a JAAS file")
        }
        path => fate("sasl.jaas.location", path),
    }
}

#[cfg(test)]
mod tests;
