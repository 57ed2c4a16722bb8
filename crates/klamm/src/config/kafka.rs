//! Reads the `server.properties` of an Apache Kafka broker, and says what of it applies to Klamm.

use std::fmt;

use super::{Key, listeners::entries, overrides};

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
    /// Klamm has the key, but not this value.
    Unfit {
        /// What Klamm expects.
        expected: String,
    },
    /// It has no effect, for a reason.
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

/// Keys that have another name in Klamm.
const RENAMED: [(&str, &str); 6] = [
    ("listeners", "listen"),
    ("advertised.listeners", "advertised.address"),
    ("log.dirs", "data"),
    ("log.dir", "data"),
    ("broker.id", "node.id"),
    ("authorizer.class.name", "authorization"),
];

/// What keys begin with that have no effect, and why. Everything else is unknown.
const IGNORED: [(&str, &str); 27] = [
    ("process.roles", "each broker can be the controller"),
    ("controller.", "each broker can be the controller"),
    ("listener.name.controller.", "each broker can be the controller"),
    ("metadata.log.", "metadata needs no care"),
    ("zookeeper.", "there is no ZooKeeper"),
    ("num.network.threads", "Klamm uses all processors"),
    ("num.io.threads", "Klamm uses all processors"),
    ("num.replica", "Klamm uses all processors"),
    ("num.recovery.threads", "Klamm uses all processors"),
    ("background.threads", "Klamm uses all processors"),
    ("queued.max", "memory is limited by connection"),
    ("socket.send.buffer", "the system sizes its buffers"),
    ("socket.receive.buffer", "the system sizes its buffers"),
    ("replica.", "see docs/clusters.md"),
    ("offsets.topic.", "offsets are kept with the metadata of groups"),
    ("transaction.state.log.", "transactions are kept with the metadata of groups"),
    ("log.flush.", "each answer to acks=all waits for a sync"),
    ("log.segment.", "segments need no care"),
    ("log.roll.", "segments need no care"),
    ("log.index.", "segments need no care"),
    ("delete.topic.enable", "topics can always be deleted"),
    ("unclean.leader.election", "only a broker that has all records can lead"),
    ("inter.broker.", "brokers have a port of their own: peer.listen"),
    ("security.inter.broker", "brokers have a port of their own: peer.listen"),
    ("ssl.keystore.", "give PEM files: ssl.certificate.location and ssl.key.location"),
    ("ssl.truststore.", "give a PEM file: ssl.ca.location"),
    ("confluent.", "it is Confluent's own"),
];

/// What becomes of each setting of a file.
pub fn translate(text: &str) -> Vec<Translated> {
    let of = |(key, value): (String, String)| {
        let fate = fate(&key, &value);
        Translated { key, value, fate }
    };
    settings(text).into_iter().map(of).collect()
}

fn fate(name: &str, value: &str) -> Fate {
    let renamed = RENAMED.iter().find(|(theirs, _)| *theirs == name);
    let ours = renamed.map_or(name, |(_, ours)| ours);
    let value = match name {
        "listeners" | "advertised.listeners" => addresses(value),
        "log.dirs" => value.split(',').next().unwrap_or_default().trim().to_owned(),
        "authorizer.class.name" if !value.is_empty() => "acls".to_owned(),
        _ => value.to_owned(),
    };
    // Kafka also has `listener.name.NAME.MECHANISM.KEY`.
    let is_of_listener = |listener: &str| {
        listener != "controller"
            && ours.split('.').nth(2).is_some_and(|name| overrides::normal(name) == listener)
    };
    let overridden = overrides::split(ours).filter(|(listener, _)| is_of_listener(listener));
    match Key::named(overridden.map_or(ours, |(_, key)| key)) {
        Some(key) if key.kind.read(&value).is_some() => Fate::Applies { key: ours.to_owned(), value },
        Some(key) => Fate::Unfit { expected: key.kind.to_string() },
        None => {
            let known = IGNORED.iter().find(|(begin, _)| name.starts_with(begin));
            Fate::Ignored(known.map_or("Klamm has no such setting", |(_, why)| why))
        }
    }
}

/// Listeners without those of controllers. In Kafka, no host means all addresses.
fn addresses(value: &str) -> String {
    let address = |(name, address): (&str, &str)| match address.strip_prefix(':') {
        Some(port) => format!("{name}://0.0.0.0:{port}"),
        None => format!("{name}://{address}"),
    };
    let all = entries(value).filter(|(name, _)| *name != "CONTROLLER").map(address);
    all.collect::<Vec<_>>().join(",")
}

/// The keys and values of Java's properties.
fn settings(text: &str) -> Vec<(String, String)> {
    let (mut all, mut open) = (Vec::new(), String::new());
    for line in text.lines() {
        let line = line.trim_start();
        if open.is_empty() && (line.is_empty() || line.starts_with(['#', '!'])) {
            continue;
        }
        open.push_str(line.strip_suffix('\\').unwrap_or(line));
        if !line.ends_with('\\') {
            let (key, value) = open.split_once(['=', ':']).unwrap_or((&open, ""));
            all.push((key.trim().to_owned(), value.trim().to_owned()));
            open.clear();
        }
    }
    all
}

/// A line for a configuration file of Klamm's.
impl fmt::Display for Translated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key: theirs, value: given, fate } = self;
        match fate {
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
mod tests {
    use super::*;
    use crate::{Config, config::Inputs};

    const KAFKA: &str = "\
# The file that comes with Kafka
process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
advertised.listeners=PLAINTEXT://kafka.example.com:9092,CONTROLLER://kafka.example.com:9093
log.dirs=/tmp/kraft-combined-logs,\\
    /second
num.partitions = 3
compression.type=best
offsets.topic.replication.factor=1
my.own=x
";

    #[test]
    fn keys_of_listeners_apply() {
        let applies = |whose| {
            matches!(
                fate(&format!("listener.name.{whose}.connections.max.reauth.ms"), "1000"),
                Fate::Applies { .. }
            )
        };
        assert_eq!(["sasl_ssl", "sasl_ssl.oauthbearer", "controller"].map(applies), [true, false, false]);
    }

    #[test]
    fn the_result_is_a_configuration() {
        let lines: Vec<_> = translate(KAFKA).iter().map(ToString::to_string).collect();
        assert_eq!(
            lines,
            [
                "# process.roles=broker,controller has no effect: each broker can be the controller",
                "\"node.id\" = 1",
                "\"listen\" = \"PLAINTEXT://0.0.0.0:9092\" # listeners",
                "\"advertised.address\" = \"PLAINTEXT://kafka.example.com:9092\" # advertised.listeners",
                "\"data\" = \"/tmp/kraft-combined-logs\" # log.dirs",
                "\"num.partitions\" = 3",
                "# compression.type=best does not fit: expected one of producer, uncompressed, gzip, snappy, lz4, zstd",
                "# offsets.topic.replication.factor=1 has no effect: offsets are kept with the metadata of groups",
                "# my.own=x has no effect: Klamm has no such setting",
            ]
        );
        let file = lines.join("\n") + "\ninsecure = true\n";
        let inputs = Inputs { file: Some(("klamm.toml".into(), file)), ..Inputs::default() };
        let config = Config::load(&inputs).unwrap();
        assert_eq!((config.num_partitions, config.listen.as_str()), (3, "PLAINTEXT://0.0.0.0:9092"));
    }
}
