//! Translates Kafka's roles, controller quorum and log directories into Klamm's cluster settings (ADR 0046).
//!
//! Invariant: the nodes of one Kafka cluster form one Klamm cluster, or refuse to start, or report that they run alone. If Kafka's nodes
//! authenticate each other or encrypt their traffic, so do Klamm's.

use std::collections::BTreeMap;

use super::Fate;
use crate::config::{
    SECRET_BYTES_MIN, Setting,
    address::{is_address, is_loopback, is_wildcard_address, split_listener_list},
};

const PROCESS_ROLES_KEY: &str = "process.roles";
const QUORUM_VOTERS_KEY: &str = "controller.quorum.voters";
const QUORUM_BOOTSTRAP_KEY: &str = "controller.quorum.bootstrap.servers";
const CONTROLLER_LISTENERS_KEY: &str = "controller.listener.names";
const INTER_BROKER_LISTENER: &str = "inter.broker.listener.name";
const INTER_BROKER_PROTOCOL: &str = "security.inter.broker.protocol";
const ZOOKEEPER_CONNECT_KEY: &str = "zookeeper.connect";

/// A value above 1 for one of these keys implies several brokers.
const REPLICATION_KEYS: [&str; 4] = [
    "default.replication.factor",
    "min.insync.replicas",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
];

/// The offset of a broker's peer port from its inter-broker listener's port. It is used when the controllers' port may be taken.
const PEER_PORT_OFFSET: u16 = 1000;

/// Translates the keys that determine the cluster. `klamm` has the settings from Klamm's own layers, which take precedence.
pub(super) fn fates(kafka: &[Setting], klamm: &[Setting]) -> BTreeMap<&'static str, Vec<Fate>> {
    let mut node = NodeTranslator { kafka, klamm, fates: BTreeMap::new() };
    node.check_ids();
    let is_seed = node.kafka_value(PROCESS_ROLES_KEY).is_some_and(|roles| roles == "controller");
    let is_replicated = if is_seed {
        node.translate_as_seed();
        false
    } else {
        node.translate_quorum() || node.has_klamm_peer_settings()
    };
    if !is_seed {
        node.translate_log_dirs(is_replicated);
        node.check_stores(is_replicated);
    }
    node.fates
}

/// Adjusts a setting's outcome for a seed-only node, which ignores the keys that concern clients.
pub(super) fn adjust_for_seed_node(fate: Fate) -> Fate {
    const SEED_KEY_PREFIXES: [&str; 6] = ["cluster.", "data", "insecure", "klamm.log", "peer.", "ssl."];
    match fate {
        Fate::Applies { key, .. } if !SEED_KEY_PREFIXES.iter().any(|prefix| key.starts_with(prefix)) => {
            Fate::Ignored(
                "a dedicated controller is only a seed, which serves no clients; the brokers' settings count",
            )
        }
        fate => fate,
    }
}

/// A member of the controllers' quorum. Bootstrap servers have no ids.
struct Voter<'a> {
    id: Option<i64>,
    address: &'a str,
}

struct NodeTranslator<'a> {
    kafka: &'a [Setting],
    klamm: &'a [Setting],
    fates: BTreeMap<&'static str, Vec<Fate>>,
}

impl<'a> NodeTranslator<'a> {
    fn kafka_value(&self, key: &str) -> Option<&'a str> {
        last_value(self.kafka, key).filter(|value| !value.is_empty())
    }

    /// Returns the value of a Klamm key from Klamm's own layers, or else from among Kafka's settings.
    fn klamm_value(&self, key: &str) -> Option<&'a str> {
        last_value(self.klamm, key).or_else(|| last_value(self.kafka, key))
    }

    fn number(&self, key: &str) -> Option<i64> {
        self.kafka_value(key)?.parse().ok()
    }

    fn id(&self) -> Option<i64> {
        let own = last_value(self.klamm, "node.id").and_then(|id| id.parse().ok());
        [own, self.number("node.id"), self.number("broker.id")].into_iter().flatten().find(|id| *id >= 0)
    }

    /// Whether the id looks like that of a second or later node, such as 2, 3 or 102.
    fn id_suggests_other_nodes(&self) -> bool {
        self.id().is_some_and(|id| (2..10).contains(&(id % 100)))
    }

    /// Returns a key whose value implies several brokers, if there is one.
    fn replication_key_above_one(&self) -> Option<&'static str> {
        REPLICATION_KEYS.into_iter().find(|key| self.number(key).is_some_and(|count| count > 1))
    }

    fn expects_several_brokers(&self) -> bool {
        self.klamm_value("cluster.bootstrap.expect").is_some_and(|count| count != "0")
    }

    fn apply(&mut self, kafka_key: &'static str, key: &str, value: impl ToString) {
        let fate = Fate::Applies { key: key.to_owned(), value: value.to_string() };
        self.fates.entry(kafka_key).or_default().push(fate);
    }

    fn ignore(&mut self, kafka_key: &'static str, reason: &'static str) {
        self.fates.entry(kafka_key).or_default().push(Fate::Ignored(reason));
    }

    fn block(&mut self, kafka_key: &'static str, expected: impl Into<String>) {
        self.fates.entry(kafka_key).or_default().push(Fate::Unfit { expected: expected.into() });
    }

    fn check_ids(&mut self) {
        match (self.number("node.id"), self.number("broker.id")) {
            (Some(node @ 0..), Some(broker @ 0..)) if node != broker => {
                self.block("broker.id", format!("the same number as node.id, {node}; keep one of the two"));
            }
            (Some(0..), Some(_)) => self.ignore("broker.id", "node.id has the id"),
            (Some(_), Some(_)) => self.ignore("node.id", "broker.id has the id"),
            _ => {}
        }
    }

    fn has_klamm_peer_settings(&self) -> bool {
        ["cluster.brokers", "cluster.seeds"]
            .iter()
            .any(|key| self.klamm_value(key).is_some_and(|list| !list.is_empty()))
    }

    /// Returns the stores that Klamm's own keys configure, the metadata store first.
    fn klamm_stores(&self) -> Vec<&'a str> {
        let all = ["store.meta", "store", "store.log"].into_iter().filter_map(|key| self.klamm_value(key));
        all.filter(|urls| !urls.is_empty()).collect()
    }

    /// Whether Klamm's own keys determine the broker's cluster. An empty list of brokers or seeds means that it runs alone.
    fn has_klamm_cluster_settings(&self) -> bool {
        let is_local =
            |url: &str| ["file:", "replicated:", "tiered+"].iter().any(|scheme| url.starts_with(scheme));
        self.klamm_value("cluster.brokers").or(self.klamm_value("cluster.seeds")).is_some()
            || self.klamm_stores().first().is_some_and(|url| !is_local(url))
    }

    fn controller_listener(&self) -> &'a str {
        self.kafka_value(CONTROLLER_LISTENERS_KEY)
            .and_then(|names| names.split(',').next())
            .map_or("CONTROLLER", str::trim)
    }

    fn inter_broker_listener(&self) -> &'a str {
        self.kafka_value(INTER_BROKER_LISTENER)
            .or(self.kafka_value(INTER_BROKER_PROTOCOL))
            .unwrap_or("PLAINTEXT")
    }

    /// Returns the host and port of a listener in `listeners` or `advertised.listeners`. The host is `None` if it binds all interfaces.
    fn listener(&self, key: &str, name: &str) -> Option<(Option<&'a str>, u16)> {
        let (_, address) = split_listener_list(self.kafka_value(key)?)
            .find(|(other, _)| other.eq_ignore_ascii_case(name))?;
        let (host, port) = host_and_port(address)?;
        Some(((!is_wildcard_address(address)).then_some(host), port))
    }

    /// Returns the host at which other nodes reach a listener.
    fn host_of(&self, name: &str) -> Option<&'a str> {
        ["advertised.listeners", "listeners"].into_iter().find_map(|key| self.listener(key, name)?.0)
    }

    fn translate_as_seed(&mut self) {
        self.apply(PROCESS_ROLES_KEY, "cluster.seed.only", true);
        match self.listener("listeners", self.controller_listener()) {
            Some((host, port)) => self.apply("listeners", "peer.listen", bind_address(host, port)),
            None => self.block(PROCESS_ROLES_KEY, "a listener of controller.listener.names in listeners"),
        }
        for key in [QUORUM_VOTERS_KEY, QUORUM_BOOTSTRAP_KEY] {
            self.ignore(key, "a dedicated controller is only a seed, which needs no other");
        }
        self.secure_peer_traffic(PROCESS_ROLES_KEY);
    }

    /// Translates the controller quorum into seeds and peer settings. Returns whether the quorum makes this broker a member of a cluster.
    fn translate_quorum(&mut self) -> bool {
        let quorum = [QUORUM_VOTERS_KEY, QUORUM_BOOTSTRAP_KEY]
            .into_iter()
            .find_map(|key| Some((key, self.kafka_value(key)?)));
        if self.has_klamm_peer_settings() || (quorum.is_none() && self.expects_several_brokers()) {
            let keys = [
                INTER_BROKER_PROTOCOL,
                INTER_BROKER_LISTENER,
                QUORUM_VOTERS_KEY,
                QUORUM_BOOTSTRAP_KEY,
                ZOOKEEPER_CONNECT_KEY,
            ];
            if let Some(key) = keys.into_iter().find(|key| self.kafka_value(key).is_some()) {
                self.secure_peer_traffic(key);
            }
        }
        if self.has_klamm_cluster_settings() {
            for key in [QUORUM_VOTERS_KEY, QUORUM_BOOTSTRAP_KEY, ZOOKEEPER_CONNECT_KEY] {
                self.ignore(
                    key,
                    "Klamm's own cluster.seeds, cluster.brokers or store decides about the cluster",
                );
            }
            return false;
        }
        let Some((key, list)) = quorum else {
            self.check_zookeeper();
            return false;
        };
        if key == QUORUM_VOTERS_KEY {
            self.ignore(QUORUM_BOOTSTRAP_KEY, "controller.quorum.voters overrides it");
        }
        let voters: Vec<_> =
            list.split(',').map(str::trim).filter(|one| !one.is_empty()).map(Voter::read).collect();
        let own_voter = voters.iter().find(|voter| voter.id.is_some() && voter.id == self.id());
        let is_controller = match self.kafka_value(PROCESS_ROLES_KEY) {
            Some(roles) => roles.split(',').any(|role| role.trim() == "controller"),
            None => own_voter.is_some() || self.id().is_none() || key == QUORUM_BOOTSTRAP_KEY,
        };
        let is_alone = match &voters[..] {
            [only] if key == QUORUM_BOOTSTRAP_KEY => is_controller && self.may_be_this_node(only.address),
            [_] => is_controller && (own_voter.is_some() || self.id().is_none()),
            _ => false,
        };
        if is_alone && !self.expects_several_brokers() {
            match self.ambiguous_single_node_remedy(voters[0].address).filter(|_| key == QUORUM_BOOTSTRAP_KEY) {
                Some(expected) => self.block(key, expected),
                None => self.ignore(key, "this node is the only controller, so it runs alone; cluster.bootstrap.expect=1 lets brokers join it"),
            }
            return false;
        }
        if voters
            .iter()
            .any(|voter| !is_address(voter.address, 1) || voter.id.is_some() != (key == QUORUM_VOTERS_KEY))
            || voters.is_empty()
        {
            self.block(key, if key == QUORUM_VOTERS_KEY { "ID@HOST:PORT,…" } else { "HOST:PORT,…" });
        } else if key == QUORUM_VOTERS_KEY && is_controller && own_voter.is_none() {
            self.block(key, "an entry for this node's node.id, because it is a controller");
        } else if !is_controller && own_voter.is_some() {
            self.block(key, "no entry for this node's node.id, because process.roles makes it no controller");
        } else {
            self.apply(
                key,
                "cluster.seeds",
                voters.iter().map(|voter| voter.address).collect::<Vec<_>>().join(","),
            );
            // If the only voter is another node, that node has already bootstrapped the cluster.
            if is_controller && voters.len() > 1 && self.klamm_value("cluster.bootstrap.expect").is_none() {
                self.apply(key, "cluster.bootstrap.expect", voters.len());
            }
            match is_controller {
                true => self.listen_as_controller(key, own_voter.unwrap_or(&voters[0])),
                false => self.listen_as_broker(key, &voters),
            }
            self.secure_peer_traffic(key);
        }
        true
    }

    /// Whether `address`, the only bootstrap server, may be this node.
    fn may_be_this_node(&self, address: &str) -> bool {
        let name = self.controller_listener();
        let Some((host, port)) = host_and_port(address) else { return true };
        let has_other_port = ["advertised.listeners", "listeners"]
            .into_iter()
            .find_map(|key| self.listener(key, name))
            .is_some_and(|(_, own)| own != port);
        let has_other_host = match self.host_of(name) {
            Some(own) => own != host,
            None => self.id_suggests_other_nodes() || self.replication_key_above_one().is_some(),
        };
        !has_other_port && (self.is_own_host(address) || !has_other_host)
    }

    fn advertised(&self) -> Vec<&'a str> {
        split_listener_list(self.kafka_value("advertised.listeners").unwrap_or_default())
            .map(|(_, address)| address)
            .collect()
    }

    /// Whether `address` is a loopback address, or has a host that the configuration assigns to this node.
    fn is_own_host(&self, address: &str) -> bool {
        let Some((host, _)) = host_and_port(address) else { return true };
        is_loopback(address)
            || self.host_of(self.controller_listener()) == Some(host)
            || self.advertised().into_iter().filter_map(host_and_port).any(|(own, _)| own == host)
    }

    /// For a node that may be the only bootstrap server: if other nodes may exist too, returns the setting that is expected to resolve the
    /// ambiguity.
    fn ambiguous_single_node_remedy(&self, server: &str) -> Option<String> {
        if let Some(factor) = self.replication_key_above_one() {
            return Some(format!(
                "cluster.bootstrap.expect=1 on this node, so that others can join it, because {factor} suggests several \
                 brokers; an empty cluster.seeds keeps it alone"
            ));
        }
        // No other node can reach a node that advertises only loopback addresses, and the id 0 suggests a first node.
        let advertised = self.advertised();
        let is_unreachable = !advertised.is_empty() && advertised.iter().all(|own| is_loopback(own));
        let is_nameless = advertised.iter().all(|own| is_loopback(own) || is_wildcard_address(own));
        let is_alone = self.is_own_host(server) || is_unreachable || (is_nameless && self.id() == Some(0));
        (!is_alone).then(|| {
            "localhost or an advertised host if it names this node; if it names another, give that address as cluster.seeds"
                .to_owned()
        })
    }

    /// Uses the controller listener as the peer listener. `voter` is this node's entry in the quorum, or any entry if they have no ids.
    fn listen_as_controller(&mut self, key: &'static str, voter: &Voter<'a>) {
        let name = self.controller_listener();
        let Some((voter_host, voter_port)) = host_and_port(voter.address) else { return };
        let (host, port) = self.listener("listeners", name).unwrap_or((None, voter_port));
        let (reached, reached_port) = match voter.id {
            Some(_) => (Some(voter_host), voter_port),
            None => (
                self.host_of(name).or(self.host_of(self.inter_broker_listener())),
                self.listener("advertised.listeners", name).map_or(port, |(_, port)| port),
            ),
        };
        if reached_port != port {
            return self
                .block(key, format!("that this node is reached on the port of its listener {name}, {port}"));
        }
        self.listen_for_peers(key, bind_address(host, port), reached);
    }

    /// Chooses the peer port of a broker-only node. Kafka replicates over a client listener, but Klamm needs a separate port. It uses the
    /// controllers' port, unless another node on the same machine may have it.
    fn listen_as_broker(&mut self, key: &'static str, voters: &[Voter<'a>]) {
        let name = self.inter_broker_listener();
        let (reached, (host, port)) =
            (self.host_of(name), self.listener("listeners", name).unwrap_or((None, 9092)));
        let voters: Vec<_> = voters.iter().filter_map(|voter| host_and_port(voter.address)).collect();
        let shares_machine = reached.is_some_and(|own| {
            is_loopback(&bind_address(reached, port)) || voters.iter().any(|(host, _)| *host == own)
        });
        let listeners = split_listener_list(self.kafka_value("listeners").unwrap_or_default());
        let taken: Vec<_> = listeners.filter_map(|(_, address)| Some(host_and_port(address)?.1)).collect();
        let usual = voters.first().map(|(_, port)| *port).filter(|_| !shares_machine);
        let mut ports = usual.into_iter().chain(port.saturating_add(PEER_PORT_OFFSET)..=u16::MAX);
        match ports.find(|port| !taken.contains(port)) {
            Some(port) => self.listen_for_peers(key, bind_address(host, port), reached),
            None => self.block(key, format!("a lower port for the listener {name}")),
        }
    }

    fn listen_for_peers(&mut self, key: &'static str, address: String, host: Option<&str>) {
        if self.klamm_value("peer.listen").is_none() {
            self.apply(key, "peer.listen", address);
        }
        if let Some(host) = host.filter(|_| self.klamm_value("peer.host").is_none()) {
            self.apply(key, "peer.host", host);
        }
    }

    /// Requires TLS and a cluster secret where Kafka's nodes use TLS or SASL, so that traffic between nodes stays as well protected.
    fn secure_peer_traffic(&mut self, key: &'static str) {
        let map = self.kafka_value("listener.security.protocol.map").unwrap_or_default().to_ascii_uppercase();
        let protocol_of = |name: &str| {
            let name = name.to_ascii_uppercase();
            let pairs = map.split(',').filter_map(|entry| entry.split_once(':'));
            let mapped = pairs.into_iter().find(|(other, _)| other.trim() == name);
            mapped.map_or(name.clone(), |(_, protocol)| protocol.trim().to_owned())
        };
        let is_tls = |protocol: &String| matches!(protocol.as_str(), "SSL" | "SASL_SSL");
        let protocols = [self.controller_listener(), self.inter_broker_listener()].map(protocol_of);
        let has_tls = protocols.iter().any(is_tls);
        if has_tls && self.klamm_value("peer.ssl").is_none() {
            self.apply(key, "peer.ssl", true);
        }
        // A dedicated controller then has no certificate, and its brokers must not require one of it.
        let has_only_client_tls = !has_tls
            && split_listener_list(self.kafka_value("listeners").unwrap_or_default())
                .any(|(name, _)| is_tls(&protocol_of(name)));
        let is_explicit = self.listener("listeners", self.inter_broker_listener()).is_some();
        if has_only_client_tls && is_explicit && self.klamm_value("peer.ssl").is_none() {
            self.apply(key, "peer.ssl", false);
        }
        let has_secret =
            self.klamm_value("cluster.secret").is_some_and(|secret| secret.len() >= SECRET_BYTES_MIN);
        if (has_tls || protocols.iter().any(|protocol| protocol == "SASL_PLAINTEXT")) && !has_secret {
            let expected = format!(
                "the same cluster.secret (KLAMM_CLUSTER_SECRET) of at least {SECRET_BYTES_MIN} characters on all nodes, which takes \
                 the place of the logins and certificates by which Kafka's nodes know each other"
            );
            self.block(key, expected);
        }
    }

    /// Blocks `zookeeper.connect` if there seem to be several brokers. The configuration of a ZooKeeper broker does not list its peers, so
    /// this relies on hints.
    fn check_zookeeper(&mut self) {
        match self.replication_key_above_one().or(self.id_suggests_other_nodes().then_some("the broker's id")) {
            Some(hint) => self.block(
                ZOOKEEPER_CONNECT_KEY,
                format!(
                    "cluster.seeds and cluster.bootstrap.expect (docs/operate/clusters.md), because {hint} suggests several brokers, \
                     which can't find each other by ZooKeeper; for a single broker, remove it"
                ),
            ),
            None => self.ignore(
                ZOOKEEPER_CONNECT_KEY,
                "there is no ZooKeeper, so this broker runs alone; several brokers need cluster.seeds: docs/operate/clusters.md",
            ),
        }
    }

    fn translate_log_dirs(&mut self, is_replicated: bool) {
        let key = if self.kafka_value("log.dirs").is_some() { "log.dirs" } else { "log.dir" };
        let all = self.kafka_value(key).unwrap_or_default().split(',').map(str::trim);
        let all: Vec<_> = all.filter(|folder| !folder.is_empty()).collect();
        if all.len() < 2 {
            return;
        }
        self.apply(key, "data", all[0]);
        if self.klamm_value("data").or(self.klamm_value("store")).is_some() || !self.klamm_stores().is_empty()
        {
            self.ignore(key, "Klamm's own data or store takes the place of its further directories");
        } else if is_replicated || self.expects_several_brokers() {
            self.apply(key, "cluster.data.dirs", all[1..].join(","));
        } else {
            self.apply(
                key,
                "store",
                all.iter().map(|folder| format!("file:{folder}")).collect::<Vec<_>>().join(","),
            );
        }
    }

    fn check_stores(&mut self, is_replicated: bool) {
        const UNCLEAN_ELECTION_KEY: &str = "unclean.leader.election.enable";
        const REMOTE_STORAGE_KEY: &str = "remote.log.storage.system.enable";
        let is_on = |key| self.kafka_value(key).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let (is_unclean, is_remote) = (is_on(UNCLEAN_ELECTION_KEY), is_on(REMOTE_STORAGE_KEY));
        if is_unclean && is_replicated {
            self.block(
                UNCLEAN_ELECTION_KEY,
                "false, because a partition waits for a majority of its replicas: docs/operate/recovery.md",
            );
        }
        if is_remote && self.klamm_stores().iter().all(|urls| urls.starts_with("file:")) {
            self.block(
                REMOTE_STORAGE_KEY,
                "an object store in store.log, or all records would stay on the disks: docs/operate/stores.md",
            );
        }
    }
}

impl<'a> Voter<'a> {
    fn read(entry: &'a str) -> Self {
        match entry.split_once('@') {
            Some((id, address)) => Self { id: id.parse().ok(), address },
            None => Self { id: None, address: entry.split_once("://").map_or(entry, |(_, address)| address) },
        }
    }
}

fn last_value<'a>(settings: &'a [Setting], key: &str) -> Option<&'a str> {
    settings.iter().rfind(|one| one.key == key).map(|one| one.value.trim())
}

fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}

fn bind_address(host: Option<&str>, port: u16) -> String {
    format!("{}:{port}", host.unwrap_or("0.0.0.0"))
}

#[cfg(test)]
mod tests;
