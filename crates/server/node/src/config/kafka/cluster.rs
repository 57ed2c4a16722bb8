//! Turns Kafka's roles, quorum and directories into a cluster of Klamm's (ADR 0046).
//!
//! Invariant: the nodes of one cluster of Kafka's become one cluster, or are refused, or say that they run alone. What Kafka's nodes
//! prove to each other or encrypt, these do too.

use std::collections::BTreeMap;

use super::Fate;
use crate::config::{
    SECRET_BYTES_MIN, Setting,
    address::{entries, is_address, is_loopback, is_unspecified},
};

const ROLES: &str = "process.roles";
const VOTERS: &str = "controller.quorum.voters";
const SERVERS: &str = "controller.quorum.bootstrap.servers";
const CONTROLLER_NAMES: &str = "controller.listener.names";
const BROKER_NAME: &str = "inter.broker.listener.name";
const BROKER_PROTOCOL: &str = "security.inter.broker.protocol";
const ZOOKEEPER: &str = "zookeeper.connect";

/// A value above 1 in one of these needs several brokers.
const FACTORS: [&str; 4] = [
    "default.replication.factor",
    "min.insync.replicas",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
];

/// The distance of a broker's port for its peers from its inter-broker listener, if the controllers' port may be taken.
const PORT_DISTANCE: u16 = 1000;

/// What becomes of the keys that decide about the cluster. `own` has the settings of Klamm's own layers, which are stronger.
pub(super) fn fates(kafka: &[Setting], own: &[Setting]) -> BTreeMap<&'static str, Vec<Fate>> {
    let mut node = Node { kafka, own, fates: BTreeMap::new() };
    node.check_ids();
    let is_seed = node.kafka(ROLES).is_some_and(|roles| roles == "controller");
    let is_replicated = if is_seed {
        node.become_seed();
        false
    } else {
        node.join() || node.has_own_peers()
    };
    if !is_seed {
        node.directories(is_replicated);
        node.check_stores(is_replicated);
    }
    node.fates
}

/// What becomes of a setting on a node that is only a seed.
pub(super) fn on_seed(fate: Fate) -> Fate {
    const USED: [&str; 6] = ["cluster.", "data", "insecure", "klamm.log", "peer.", "ssl."];
    match fate {
        Fate::Applies { key, .. } if !USED.iter().any(|prefix| key.starts_with(prefix)) => Fate::Ignored(
            "a dedicated controller is only a seed, which serves no clients; the brokers' settings count",
        ),
        fate => fate,
    }
}

/// A member of the controllers' quorum. Bootstrap servers have no ids.
struct Voter<'a> {
    id: Option<i64>,
    address: &'a str,
}

struct Node<'a> {
    kafka: &'a [Setting],
    own: &'a [Setting],
    fates: BTreeMap<&'static str, Vec<Fate>>,
}

impl<'a> Node<'a> {
    fn kafka(&self, key: &str) -> Option<&'a str> {
        last(self.kafka, key).filter(|value| !value.is_empty())
    }

    /// A key of Klamm's, which may also stand among Kafka's.
    fn own(&self, key: &str) -> Option<&'a str> {
        last(self.own, key).or_else(|| last(self.kafka, key))
    }

    fn number(&self, key: &str) -> Option<i64> {
        self.kafka(key)?.parse().ok()
    }

    fn id(&self) -> Option<i64> {
        let own = last(self.own, "node.id").and_then(|id| id.parse().ok());
        [own, self.number("node.id"), self.number("broker.id")].into_iter().flatten().find(|id| *id >= 0)
    }

    /// Whether the id is like that of a second or third node: 2, 3, 102.
    fn has_later_id(&self) -> bool {
        self.id().is_some_and(|id| (2..10).contains(&(id % 100)))
    }

    /// A key whose value needs several brokers.
    fn factor_above_one(&self) -> Option<&'static str> {
        FACTORS.into_iter().find(|key| self.number(key).is_some_and(|count| count > 1))
    }

    fn expects_brokers(&self) -> bool {
        self.own("cluster.bootstrap.expect").is_some_and(|count| count != "0")
    }

    fn apply(&mut self, theirs: &'static str, key: &str, value: impl ToString) {
        let fate = Fate::Applies { key: key.to_owned(), value: value.to_string() };
        self.fates.entry(theirs).or_default().push(fate);
    }

    fn ignore(&mut self, theirs: &'static str, why: &'static str) {
        self.fates.entry(theirs).or_default().push(Fate::Ignored(why));
    }

    fn block(&mut self, theirs: &'static str, expected: impl Into<String>) {
        self.fates.entry(theirs).or_default().push(Fate::Unfit { expected: expected.into() });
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

    fn has_own_peers(&self) -> bool {
        ["cluster.brokers", "cluster.seeds"]
            .iter()
            .any(|key| self.own(key).is_some_and(|list| !list.is_empty()))
    }

    /// The stores that Klamm's own keys name, that of the metadata first.
    fn own_stores(&self) -> Vec<&'a str> {
        let all = ["store.meta", "store", "store.log"].into_iter().filter_map(|key| self.own(key));
        all.filter(|urls| !urls.is_empty()).collect()
    }

    /// Whether Klamm's own keys say whom the broker joins. An empty list says nobody.
    fn has_own_cluster(&self) -> bool {
        let is_local =
            |url: &str| ["file:", "replicated:", "tiered+"].iter().any(|scheme| url.starts_with(scheme));
        self.own("cluster.brokers").or(self.own("cluster.seeds")).is_some()
            || self.own_stores().first().is_some_and(|url| !is_local(url))
    }

    fn controller_name(&self) -> &'a str {
        self.kafka(CONTROLLER_NAMES).and_then(|names| names.split(',').next()).map_or("CONTROLLER", str::trim)
    }

    fn broker_name(&self) -> &'a str {
        self.kafka(BROKER_NAME).or(self.kafka(BROKER_PROTOCOL)).unwrap_or("PLAINTEXT")
    }

    /// The host and port of a listener in `listeners` or `advertised.listeners`. The host is None for all interfaces.
    fn listener(&self, key: &str, name: &str) -> Option<(Option<&'a str>, u16)> {
        let (_, address) = entries(self.kafka(key)?).find(|(other, _)| other.eq_ignore_ascii_case(name))?;
        let (host, port) = host_and_port(address)?;
        Some(((!is_unspecified(address)).then_some(host), port))
    }

    /// The host by which others reach a listener.
    fn host_of(&self, name: &str) -> Option<&'a str> {
        ["advertised.listeners", "listeners"].into_iter().find_map(|key| self.listener(key, name)?.0)
    }

    fn become_seed(&mut self) {
        self.apply(ROLES, "cluster.seed.only", true);
        match self.listener("listeners", self.controller_name()) {
            Some((host, port)) => self.apply("listeners", "peer.listen", bound(host, port)),
            None => self.block(ROLES, "a listener of controller.listener.names in listeners"),
        }
        for key in [VOTERS, SERVERS] {
            self.ignore(key, "a dedicated controller is only a seed, which needs no other");
        }
        self.secure(ROLES);
    }

    /// Gives whether the quorum makes the broker one of a cluster.
    fn join(&mut self) -> bool {
        let quorum = [VOTERS, SERVERS].into_iter().find_map(|key| Some((key, self.kafka(key)?)));
        if self.has_own_peers() || (quorum.is_none() && self.expects_brokers()) {
            let keys = [BROKER_PROTOCOL, BROKER_NAME, VOTERS, SERVERS, ZOOKEEPER];
            if let Some(key) = keys.into_iter().find(|key| self.kafka(key).is_some()) {
                self.secure(key);
            }
        }
        if self.has_own_cluster() {
            for key in [VOTERS, SERVERS, ZOOKEEPER] {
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
        if key == VOTERS {
            self.ignore(SERVERS, "controller.quorum.voters overrides it");
        }
        let voters: Vec<_> =
            list.split(',').map(str::trim).filter(|one| !one.is_empty()).map(Voter::read).collect();
        let own = voters.iter().find(|voter| voter.id.is_some() && voter.id == self.id());
        let is_controller = match self.kafka(ROLES) {
            Some(roles) => roles.split(',').any(|role| role.trim() == "controller"),
            None => own.is_some() || self.id().is_none() || key == SERVERS,
        };
        let is_alone = match &voters[..] {
            [only] if key == SERVERS => is_controller && self.may_be_at(only.address),
            [_] => is_controller && (own.is_some() || self.id().is_none()),
            _ => false,
        };
        if is_alone && !self.expects_brokers() {
            match self.doubt_of_being_alone(voters[0].address).filter(|_| key == SERVERS) {
                Some(expected) => self.block(key, expected),
                None => self.ignore(key, "this node is the only controller, so it runs alone; cluster.bootstrap.expect=1 lets brokers join it"),
            }
            return false;
        }
        if voters.iter().any(|voter| !is_address(voter.address, 1) || voter.id.is_some() != (key == VOTERS))
            || voters.is_empty()
        {
            self.block(key, if key == VOTERS { "ID@HOST:PORT,…" } else { "HOST:PORT,…" });
        } else if key == VOTERS && is_controller && own.is_none() {
            self.block(key, "an entry for this node's node.id, because it is a controller");
        } else if !is_controller && own.is_some() {
            self.block(key, "no entry for this node's node.id, because process.roles makes it no controller");
        } else {
            self.apply(
                key,
                "cluster.seeds",
                voters.iter().map(|voter| voter.address).collect::<Vec<_>>().join(","),
            );
            // A single voter that is not this node has begun the cluster.
            if is_controller && voters.len() > 1 && self.own("cluster.bootstrap.expect").is_none() {
                self.apply(key, "cluster.bootstrap.expect", voters.len());
            }
            match is_controller {
                true => self.listen_as_controller(key, own.unwrap_or(&voters[0])),
                false => self.listen_as_broker(key, &voters),
            }
            self.secure(key);
        }
        true
    }

    /// Whether the only bootstrap server may be this node.
    fn may_be_at(&self, address: &str) -> bool {
        let name = self.controller_name();
        let Some((host, port)) = host_and_port(address) else { return true };
        let has_other_port = ["advertised.listeners", "listeners"]
            .into_iter()
            .find_map(|key| self.listener(key, name))
            .is_some_and(|(_, own)| own != port);
        let has_other_host = match self.host_of(name) {
            Some(own) => own != host,
            None => self.has_later_id() || self.factor_above_one().is_some(),
        };
        !has_other_port && (self.is_own_host(address) || !has_other_host)
    }

    fn advertised(&self) -> Vec<&'a str> {
        entries(self.kafka("advertised.listeners").unwrap_or_default()).map(|(_, address)| address).collect()
    }

    /// Whether an address is on loopback, or on a host that the configuration gives to this node.
    fn is_own_host(&self, address: &str) -> bool {
        let Some((host, _)) = host_and_port(address) else { return true };
        is_loopback(address)
            || self.host_of(self.controller_name()) == Some(host)
            || self.advertised().into_iter().filter_map(host_and_port).any(|(own, _)| own == host)
    }

    /// What is expected of a node that may be the only bootstrap server, if there may be other nodes too.
    fn doubt_of_being_alone(&self, server: &str) -> Option<String> {
        if let Some(factor) = self.factor_above_one() {
            return Some(format!(
                "cluster.bootstrap.expect=1 on this node, so that others can join it, because {factor} suggests several \
                 brokers; an empty cluster.seeds keeps it alone"
            ));
        }
        // No other node reaches one that advertises only loopback, and the id 0 is that of a first node.
        let advertised = self.advertised();
        let is_unreachable = !advertised.is_empty() && advertised.iter().all(|own| is_loopback(own));
        let is_nameless = advertised.iter().all(|own| is_loopback(own) || is_unspecified(own));
        let is_alone = self.is_own_host(server) || is_unreachable || (is_nameless && self.id() == Some(0));
        (!is_alone).then(|| {
            "localhost or an advertised host if it names this node; if it names another, give that address as cluster.seeds"
                .to_owned()
        })
    }

    /// The controller's listener becomes the one for peers. `voter` is this node's entry; without ids, any.
    fn listen_as_controller(&mut self, key: &'static str, voter: &Voter<'a>) {
        let name = self.controller_name();
        let Some((voter_host, voter_port)) = host_and_port(voter.address) else { return };
        let (host, port) = self.listener("listeners", name).unwrap_or((None, voter_port));
        let (reached, reached_port) = match voter.id {
            Some(_) => (Some(voter_host), voter_port),
            None => (
                self.host_of(name).or(self.host_of(self.broker_name())),
                self.listener("advertised.listeners", name).map_or(port, |(_, port)| port),
            ),
        };
        if reached_port != port {
            return self
                .block(key, format!("that this node is reached on the port of its listener {name}, {port}"));
        }
        self.listen_for_peers(key, bound(host, port), reached);
    }

    /// Kafka replicates over a listener for clients, and Klamm needs a port of its own: the controllers', unless a neighbour may have it.
    fn listen_as_broker(&mut self, key: &'static str, voters: &[Voter<'a>]) {
        let name = self.broker_name();
        let (reached, (host, port)) =
            (self.host_of(name), self.listener("listeners", name).unwrap_or((None, 9092)));
        let voters: Vec<_> = voters.iter().filter_map(|voter| host_and_port(voter.address)).collect();
        let shares_machine = reached.is_some_and(|own| {
            is_loopback(&bound(reached, port)) || voters.iter().any(|(host, _)| *host == own)
        });
        let listeners = entries(self.kafka("listeners").unwrap_or_default());
        let taken: Vec<_> = listeners.filter_map(|(_, address)| Some(host_and_port(address)?.1)).collect();
        let usual = voters.first().map(|(_, port)| *port).filter(|_| !shares_machine);
        let mut ports = usual.into_iter().chain(port.saturating_add(PORT_DISTANCE)..=u16::MAX);
        match ports.find(|port| !taken.contains(port)) {
            Some(port) => self.listen_for_peers(key, bound(host, port), reached),
            None => self.block(key, format!("a lower port for the listener {name}")),
        }
    }

    fn listen_for_peers(&mut self, key: &'static str, address: String, host: Option<&str>) {
        if self.own("peer.listen").is_none() {
            self.apply(key, "peer.listen", address);
        }
        if let Some(host) = host.filter(|_| self.own("peer.host").is_none()) {
            self.apply(key, "peer.host", host);
        }
    }

    /// Keeps the traffic between nodes as well protected as Kafka's.
    fn secure(&mut self, key: &'static str) {
        let map = self.kafka("listener.security.protocol.map").unwrap_or_default().to_ascii_uppercase();
        let protocols = [self.controller_name(), self.broker_name()].map(|name| {
            let name = name.to_ascii_uppercase();
            let pairs = map.split(',').filter_map(|entry| entry.split_once(':'));
            let mapped = pairs.into_iter().find(|(other, _)| other.trim() == name);
            mapped.map_or(name.clone(), |(_, protocol)| protocol.trim().to_owned())
        });
        let has_tls = protocols.iter().any(|protocol| matches!(protocol.as_str(), "SSL" | "SASL_SSL"));
        if has_tls && self.own("peer.ssl").is_none() {
            self.apply(key, "peer.ssl", true);
        }
        let has_secret = self.own("cluster.secret").is_some_and(|secret| secret.len() >= SECRET_BYTES_MIN);
        if (has_tls || protocols.iter().any(|protocol| protocol == "SASL_PLAINTEXT")) && !has_secret {
            let expected = format!(
                "the same cluster.secret (KLAMM_CLUSTER_SECRET) of at least {SECRET_BYTES_MIN} characters on all nodes, which takes \
                 the place of the logins and certificates by which Kafka's nodes know each other"
            );
            self.block(key, expected);
        }
    }

    /// Brokers that found each other by ZooKeeper know nothing of each other. Only hints show that there are several.
    fn check_zookeeper(&mut self) {
        match self.factor_above_one().or(self.has_later_id().then_some("the broker's id")) {
            Some(hint) => self.block(
                ZOOKEEPER,
                format!(
                    "cluster.seeds and cluster.bootstrap.expect (docs/operate/clusters.md), because {hint} suggests several brokers, \
                     which can't find each other by ZooKeeper; for a single broker, remove it"
                ),
            ),
            None => self.ignore(
                ZOOKEEPER,
                "there is no ZooKeeper, so this broker runs alone; several brokers need cluster.seeds: docs/operate/clusters.md",
            ),
        }
    }

    fn directories(&mut self, is_replicated: bool) {
        let key = if self.kafka("log.dirs").is_some() { "log.dirs" } else { "log.dir" };
        let all = self.kafka(key).unwrap_or_default().split(',').map(str::trim);
        let all: Vec<_> = all.filter(|folder| !folder.is_empty()).collect();
        if all.len() < 2 {
            return;
        }
        self.apply(key, "data", all[0]);
        if self.own("data").or(self.own("store")).is_some() || !self.own_stores().is_empty() {
            self.ignore(key, "Klamm's own data or store takes the place of its further directories");
        } else if is_replicated || self.expects_brokers() {
            self.block(
                key,
                "one directory, as each broker of a cluster has; join the disks in a RAID or a volume group",
            );
        } else {
            self.apply(
                key,
                "store",
                all.iter().map(|folder| format!("file:{folder}")).collect::<Vec<_>>().join(","),
            );
        }
    }

    fn check_stores(&mut self, is_replicated: bool) {
        const UNCLEAN: &str = "unclean.leader.election.enable";
        const REMOTE: &str = "remote.log.storage.system.enable";
        let is_on = |key| self.kafka(key).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let (is_unclean, is_remote) = (is_on(UNCLEAN), is_on(REMOTE));
        if is_unclean && is_replicated {
            self.block(
                UNCLEAN,
                "false, because a partition waits for a majority of its replicas: docs/operate/recovery.md",
            );
        }
        if is_remote && self.own_stores().iter().all(|urls| urls.starts_with("file:")) {
            self.block(
                REMOTE,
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

fn last<'a>(settings: &'a [Setting], key: &str) -> Option<&'a str> {
    settings.iter().rfind(|one| one.key == key).map(|one| one.value.trim())
}

fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}

fn bound(host: Option<&str>, port: u16) -> String {
    format!("{}:{port}", host.unwrap_or("0.0.0.0"))
}

#[cfg(test)]
mod tests;
