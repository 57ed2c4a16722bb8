//! Reads the `server.properties` of an Apache Kafka broker, and says what of it applies to Klamm.
//! Each setting is applied, harmless or blocking. No broker starts with a blocking one; harmless ones are reported.

mod blocking;
mod client;
mod cluster;
mod container;
mod equivalents;
mod ignored;
pub(crate) mod jaas;
pub(super) mod properties;
mod sasl;
mod security;
mod summary;

use std::{collections::BTreeMap, fmt, path::Path};

pub use client::ClientFile;
pub use container::Container;
use klamm_tls::CipherSuites;
pub use summary::Summary;

use super::{Key, Setting, Source, address::entries, overrides, secrets};

/// What becomes of a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fate {
    /// It applies.
    Applies {
        /// Klamm's key.
        key: String,
        /// Its value.
        value: String,
    },
    /// It blocks: Klamm can't honour it, and without it clients, durability, limits or security would be affected.
    Unfit {
        /// What Klamm expects.
        expected: String,
    },
    /// It is harmless: it has no effect, for a reason.
    Ignored(&'static str),
}

/// A setting of Kafka's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Translated {
    /// Kafka's key.
    pub key: String,
    /// Its value.
    pub value: String,
    /// What becomes of it.
    pub fate: Fate,
}

/// The reason for a key that is neither Klamm's nor Kafka's.
const UNKNOWN: &str = "Klamm has no such setting";

/// Keys that have another name in Klamm.
const RENAMED: [(&str, &str); 6] = [
    ("listeners", "listen"),
    ("advertised.listeners", "advertised.address"),
    ("log.dirs", "data"),
    ("log.dir", "data"),
    ("broker.id", "node.id"),
    ("log4j.root.loglevel", "klamm.log"),
];

/// Klamm's name of a key that Kafka calls otherwise.
pub(super) fn renamed(key: &str) -> Option<&'static str> {
    RENAMED.into_iter().find(|(theirs, _)| *theirs == key).map(|(_, ours)| ours)
}

/// Why a key of Kafka's has no effect, if that is known.
pub(super) fn why_ignored(key: &str) -> Option<&'static str> {
    let has_key = |prefixes: &[&str]| prefixes.iter().any(|prefix| key.starts_with(prefix));
    ignored::REASONS.iter().find(|(prefixes, _)| has_key(prefixes)).map(|(_, why)| *why)
}

/// What becomes of each setting of a file.
pub fn translate(text: &str) -> Vec<Translated> {
    let settings = properties::read(Path::new("server.properties"), text);
    translate_settings(&settings, &[]).into_iter().map(|(one, _)| one).collect()
}

/// `own` has the settings of Klamm's own layers.
fn translate_settings(all: &[Setting], own: &[Setting]) -> Vec<(Translated, Source)> {
    let mut last = BTreeMap::new();
    last.extend(all.iter().enumerate().map(|(index, one)| (one.key.as_str(), index)));
    let get = |key: &str| last.get(key).map(|index| all[*index].value.as_str());
    let controllers = get("controller.listener.names").unwrap_or("CONTROLLER");
    let controllers: Vec<_> = controllers.split(',').map(|name| name.trim().to_ascii_lowercase()).collect();
    let mut of_cluster = cluster::fates(all, own);
    let is_seed = get("process.roles") == Some("controller");
    // A seed has one listener, whose keys for TLS are the seed's.
    let of_seed = format!("listener.name.{}.", controllers[0]);
    let is_seeds_tls =
        |key: &str| is_seed && key.strip_prefix(&of_seed).is_some_and(|key| key.starts_with("ssl."));
    let sasl = sasl::Sasl::new(all);
    let mut translated = Vec::new();
    for (index, Setting { key, value, source }) in all.iter().enumerate() {
        let is_overridden = last[key.as_str()] != index
            || is_seed && key.starts_with("ssl.") && get(&format!("{of_seed}{key}")).is_some()
            || key == "log.dir" && get("log.dirs").is_some_and(|folders| !folders.is_empty());
        // What stands before the location of a key store or trust store that is PEM.
        let pem = |store: &str| {
            let prefix = key.strip_suffix(&format!("{store}.location"))?;
            let kind = get(&format!("{prefix}{store}.type")).or_else(|| get(&format!("ssl.{store}.type")))?;
            kind.eq_ignore_ascii_case("PEM").then_some(prefix)
        };
        let fates = if is_overridden {
            vec![Fate::Ignored("another setting overrides it")]
        } else if let Some(fates) = of_cluster.remove(key.as_str()) {
            fates
        } else if !is_seeds_tls(key)
            && controllers.iter().any(|name| key.starts_with(&format!("listener.name.{name}.")))
        {
            vec![Fate::Ignored("each broker can be the controller")]
        } else if value.contains(properties::MALFORMED) {
            vec![fate(key, value)]
        } else if let Some(fates) = sasl.fates(key, value) {
            fates
        } else if let Some(prefix) = pem("keystore") {
            ["certificate", "key"].map(|part| fate(&format!("{prefix}{part}.location"), value)).to_vec()
        } else if let Some(prefix) = pem("truststore") {
            vec![fate(&format!("{prefix}ca.location"), value)]
        } else if matches!(key.as_str(), "listeners" | "advertised.listeners") {
            vec![fate(key, &addresses(value, &controllers, key != "listeners"))]
        } else if let Some(offered) = offered_part(key, value) {
            let why = "Klamm lacks some of its entries; only the others apply: docs/operate/security.md";
            vec![fate(key, &offered), Fate::Ignored(why)]
        } else {
            vec![fate(key, value)]
        };
        let asks_provider = blocking::asks_provider(value, get("config.providers").unwrap_or_default());
        let fates = fates.into_iter().map(|fate| match fate {
            Fate::Applies { .. } | Fate::Unfit { .. } if asks_provider => Fate::Unfit {
                expected: "the value itself, because config.providers are not asked".to_owned(),
            },
            Fate::Applies { key, value } if is_seeds_tls(&key) => {
                Fate::Applies { key: key[of_seed.len()..].to_owned(), value }
            }
            fate if is_seed => cluster::on_seed(fate),
            fate => fate,
        });
        let of = |fate| (Translated { key: key.clone(), value: value.clone(), fate }, source.clone());
        translated.extend(fates.map(of));
    }
    if !is_seed {
        translated.extend(sasl.defaults(own));
    }
    translated
}

/// The versions of TLS or the cipher suites of a list that Klamm has, if it has some and not all. To accept fewer than an operator
/// allows is safe.
fn offered_part(key: &str, value: &str) -> Option<String> {
    let offered = match overrides::split(key).map_or(key, |(_, key)| key) {
        "ssl.enabled.protocols" => CipherSuites::PROTOCOLS,
        "ssl.cipher.suites" => CipherSuites::NAMES,
        _ => return None,
    };
    let (kept, lacking): (Vec<&str>, Vec<&str>) =
        value.split(',').map(str::trim).partition(|entry| offered.contains(entry));
    (!kept.is_empty() && !lacking.is_empty()).then(|| kept.join(","))
}

fn fate(name: &str, value: &str) -> Fate {
    let ours = renamed(name).unwrap_or(name);
    let value = match name {
        _ if value.contains(properties::MALFORMED) => {
            return Fate::Unfit { expected: properties::WELL_FORMED.to_owned() };
        }
        "listeners" if value.is_empty() => {
            return Fate::Unfit {
                expected: "a listener for clients, or process.roles=controller".to_owned(),
            };
        }
        "authorizer.class.name" if security::is_acl_authorizer(value) => {
            return fate("authorization", "acls");
        }
        "log.dirs" | "log.dir" => value.split(',').next().unwrap_or_default().trim().to_owned(),
        _ => equivalents::value(name, value),
    };
    if let Some(expected) = blocking::expected(name, &value) {
        return Fate::Unfit { expected: expected.to_owned() };
    }
    // Kafka also has `listener.name.NAME.MECHANISM.KEY`.
    let is_of_listener =
        |listener: &str| ours.split('.').nth(2).is_some_and(|name| overrides::normal(name) == listener);
    let overridden = overrides::split(ours).filter(|(listener, _)| is_of_listener(listener));
    match Key::named(overridden.map_or(ours, |(_, key)| key)) {
        Some(key) if key.kind.read(&value).is_some() => Fate::Applies { key: ours.to_owned(), value },
        Some(key) => Fate::Unfit { expected: key.kind.to_string() },
        None if security::is_security(name) => security::fate(name, &value),
        None => Fate::Ignored(why_ignored(name).unwrap_or(UNKNOWN)),
    }
}

/// Listeners without those of controllers, with Kafka's upper-case names. Without a host, a listener binds all addresses, and advertises
/// the one that a client reached.
fn addresses(value: &str, controllers: &[String], are_advertised: bool) -> String {
    let address = |(name, address): (&str, &str)| {
        let name = name.to_ascii_uppercase();
        match address.strip_prefix(':') {
            Some(_) if are_advertised => None,
            Some(port) => Some(format!("{name}://0.0.0.0:{port}")),
            None => Some(format!("{name}://{address}")),
        }
    };
    let all = entries(value).filter(|(name, _)| !controllers.contains(&name.to_ascii_lowercase()));
    all.filter_map(address).collect::<Vec<_>>().join(",")
}

impl Translated {
    /// Why no broker may start with this setting, if it is a blocking one. The text never has the value.
    pub fn refusal(&self) -> Option<String> {
        match &self.fate {
            Fate::Unfit { expected } if security::is_security(&self.key) => {
                Some(format!("Klamm can't honour this security setting; expected {expected}"))
            }
            Fate::Unfit { expected } => Some(format!("Klamm can't honour this setting; expected {expected}")),
            Fate::Applies { .. } | Fate::Ignored(_) => None,
        }
    }
}

/// A line for a configuration file of Klamm's.
impl fmt::Display for Translated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key: theirs, value: given, fate } = self;
        if let Some(why) = self.refusal() {
            // No broker starts with an unknown key, so the line can't be overlooked.
            return write!(f, "{:?} = {why:?}", format!("unsupported.{theirs}"));
        }
        // A line break would end the comment.
        let one_line = |text: &str| text.replace(char::is_control, " ");
        // Nobody knows what the value of an unknown key is.
        let is_unknown =
            Key::named(renamed(theirs).unwrap_or(theirs)).is_none() && why_ignored(theirs).is_none();
        let is_hidden = is_unknown || security::is_security(theirs) || secrets::looks_secret(theirs, given);
        let given = if is_hidden { "…".to_owned() } else { one_line(given) };
        let theirs = &one_line(theirs);
        match fate {
            Fate::Applies { key, value } if secrets::is_secret(key, value) => {
                let (placeholder, variable) = (secrets::PLACEHOLDER, secrets::variable(key));
                write!(f, "\"{key}\" = \"{placeholder}\" # from {theirs}: fill it in, or set {variable}")
            }
            Fate::Applies { key, value } => {
                let is_bare = value.parse::<i64>().is_ok_and(|number| number.to_string() == *value)
                    || matches!(value.as_str(), "true" | "false");
                match is_bare {
                    true => write!(f, "\"{key}\" = {value}")?,
                    false => write!(f, "\"{key}\" = {}", toml::Value::from(value.as_str()))?,
                }
                if theirs != key { write!(f, " # {theirs}") } else { Ok(()) }
            }
            Fate::Unfit { expected } => write!(f, "# {theirs}={given} does not fit: expected {expected}"),
            Fate::Ignored(why) => write!(f, "# {theirs}={given} has no effect: {why}"),
        }
    }
}

#[cfg(test)]
mod tests;
