//! Derives this broker's settings for a Raft cluster on the brokers' own disks. This module does no I/O.

use std::{collections::BTreeSet, net::IpAddr, path::PathBuf};

use klamm_model::BrokerId;

use super::PlanError;
use crate::{
    Config,
    config::{SECRET_BYTES_MIN, is_loopback},
};

/// The default port on which brokers listen for their peers.
const DEFAULT_PEER_PORT: u16 = 9093;

/// This broker's settings for a cluster on the brokers' own disks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RaftClusterConfig {
    /// The data directory that holds this broker's replicas.
    pub(crate) folder: PathBuf,
    /// Further data directories for replicas.
    pub(crate) further_folders: Vec<PathBuf>,
    /// The address advertised to the other brokers.
    pub(crate) address: String,
    /// The address that the peer listener binds.
    pub(crate) listen: String,
    /// The peer addresses of some brokers of the cluster.
    pub(crate) seeds: Vec<String>,
    /// The number of brokers that bootstrap the cluster; 0 if this broker may only join.
    pub(crate) expected_brokers: usize,
    /// This broker's id, if the configuration determines it.
    pub(crate) broker_id: Option<BrokerId>,
}

impl RaftClusterConfig {
    /// Returns the host at which the other brokers reach this one.
    pub(crate) fn host(&self) -> Option<String> {
        host(&self.address)
    }

    /// Returns all data directories for replicas.
    pub(crate) fn folders(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.folder].into_iter().chain(&self.further_folders)
    }

    /// Requires a long enough `cluster.secret` if other machines can reach the peer port. Without one, anyone who reaches the port or
    /// guesses the secret can join as a broker.
    pub(crate) fn check_secret(&self, config: &Config) -> Result<(), PlanError> {
        if is_loopback(&self.listen) || config.cluster_secret.len() >= SECRET_BYTES_MIN {
            return Ok(());
        }
        // `insecure` does not suffice if clients authenticate, because an attacker could join as a broker and read all records.
        let has_logins = config
            .listeners()
            .is_ok_and(|listeners| listeners.iter().any(|listener| config.authenticates_clients(listener)));
        if config.insecure && !has_logins {
            return Ok(());
        }
        let or = if has_logins { "" } else { ", or pass --insecure if the network is trusted" };
        Err(PlanError(format!(
            "anyone who reaches {} could join this cluster as a broker; give all its brokers the same -c cluster.secret=SECRET (KLAMM_CLUSTER_SECRET), of at \
             least {SECRET_BYTES_MIN} random characters{or}",
            self.listen
        )))
    }

    /// Returns the cluster's settings, or `None` if the configuration defines no such cluster.
    pub(crate) fn of(config: &Config) -> Result<Option<Self>, PlanError> {
        let brokers = parse_addresses("cluster.brokers", &config.cluster_brokers)?;
        let seeds = parse_addresses("cluster.seeds", &config.cluster_seeds)?;
        let mut folders = BTreeSet::from([config.data.clone()]);
        if let Some(twice) =
            config.further_data_directories().into_iter().find(|folder| !folders.insert(folder.clone()))
        {
            return Err(PlanError(format!(
                "data and cluster.data.dirs name {} twice; keep one of them",
                twice.display()
            )));
        }
        match (brokers.is_empty(), seeds.is_empty() && config.cluster_bootstrap_expect == 0) {
            (true, true) if folders.len() > 1 => Err(PlanError(
                "cluster.data.dirs is for a broker of a cluster on its own disks; a single broker takes several directories as \
                 --store file:DIR,file:DIR".to_owned(),
            )),
            (true, true) => Ok(None),
            (true, false) => Ok(Some(Self::from_seeds(config, seeds))),
            (false, true) => Self::from_broker_list(config, brokers).map(Some),
            (false, false) => Err(PlanError(
                "cluster.brokers names all brokers of a cluster, cluster.seeds some of them; keep one of the two".to_owned(),
            )),
        }
    }

    /// Builds the settings from `cluster.seeds`. The brokers discover each other, so one address is enough.
    fn from_seeds(config: &Config, seeds: Vec<String>) -> Self {
        let listen = match config.peer_listen.as_str() {
            "" => format!("{}:{DEFAULT_PEER_PORT}", host(config.first_address()).unwrap_or_default()),
            given => given.to_owned(),
        };
        let advertised = config.first_advertised().and_then(host);
        let bound =
            host(&listen).filter(|host| host.parse::<IpAddr>().map_or(true, |ip| !ip.is_unspecified()));
        let own = config.own_peer_host().or(advertised).or(bound).unwrap_or_else(klamm_env::host_name);
        let port = listen.rsplit_once(':').map_or("", |(_, port)| port);
        Self {
            folder: config.data.clone(),
            further_folders: config.further_data_directories(),
            address: format!("{own}:{port}"),
            listen,
            seeds,
            expected_brokers: config.cluster_bootstrap_expect,
            broker_id: config.node_id.and_then(|id| BrokerId::try_from(id).ok()),
        }
    }

    /// Builds the settings from `cluster.brokers`. All brokers have the same list, and a broker's id is its position in it, starting at 1.
    fn from_broker_list(config: &Config, brokers: Vec<String>) -> Result<Self, PlanError> {
        let all = || brokers.iter().enumerate().map(|(at, broker)| (at as BrokerId + 1, broker));
        if let Some((_, twice)) =
            all().find(|(broker_id, one)| all().any(|(other, two)| other > *broker_id && two == *one))
        {
            return Err(PlanError(format!("cluster.brokers names {twice} twice")));
        }
        let own = [config.first_advertised().unwrap_or_default(), config.first_address()].map(host);
        let is_own = |broker: &str| own.contains(&host(broker));
        let broker_id = match config.node_id {
            Some(id) => {
                all().find(|(broker_id, _)| i64::from(*broker_id) == id).map(|(broker_id, _)| broker_id)
            }
            None => match all().filter(|(_, broker)| is_own(broker)).collect::<Vec<_>>()[..] {
                [(broker_id, _)] => Some(broker_id),
                _ => None,
            },
        };
        let Some(broker_id) = broker_id else {
            let choices: Vec<_> =
                all().map(|(broker_id, broker)| format!("-c node.id={broker_id} for {broker}")).collect();
            return Err(PlanError(format!(
                "specify which broker of the cluster this is: {}",
                choices.join(", ")
            )));
        };
        let address = brokers[broker_id as usize - 1].clone();
        let listen = Some(config.peer_listen.clone()).filter(|listen| !listen.is_empty());
        let (listen, expected_brokers) = (listen.unwrap_or_else(|| address.clone()), brokers.len());
        let (folder, further_folders) = (config.data.clone(), config.further_data_directories());
        Ok(Self {
            folder,
            further_folders,
            address,
            listen,
            seeds: brokers,
            expected_brokers,
            broker_id: Some(broker_id),
        })
    }
}

/// Returns the listen address of a seed-only process.
pub(crate) fn seed_listen_address(config: &Config) -> Result<String, PlanError> {
    let seed = RaftClusterConfig::from_seeds(config, Vec::new());
    seed.check_secret(config).map(|()| seed.listen)
}

impl Config {
    /// Returns the directories of `cluster.data.dirs`.
    pub(crate) fn further_data_directories(&self) -> Vec<PathBuf> {
        self.cluster_data_dirs
            .split(',')
            .map(str::trim)
            .filter(|folder| !folder.is_empty())
            .map(PathBuf::from)
            .collect()
    }

    /// Returns the host at which other brokers reach this one, if it differs from the one that clients use.
    pub(crate) fn own_peer_host(&self) -> Option<String> {
        if !self.peer_host.is_empty() {
            return Some(self.peer_host.clone());
        }
        let (bound, _) = self.peer_listen.rsplit_once(':')?;
        let (clients, _) = self.first_address().rsplit_once(':')?;
        let is_any =
            |host: &str| host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
        // The advertised host may lead to both listeners, through a NAT.
        let is_shared = clients == bound || is_any(clients) && self.first_advertised().is_some();
        (!is_any(bound) && !is_shared).then(|| bound.to_owned())
    }
}

/// Returns the host of a `host:port` address, or `None` if the host is empty or the port is invalid or 0.
fn host(address: &str) -> Option<String> {
    let (host, port) = address.rsplit_once(':')?;
    port.parse::<u16>().ok().filter(|port| *port > 0 && !host.is_empty()).map(|_| host.to_owned())
}

fn parse_addresses(key: &str, text: &str) -> Result<Vec<String>, PlanError> {
    let all = text.split(',').map(str::trim).filter(|address| !address.is_empty());
    let read = |address: &str| match host(address) {
        Some(_) => Ok(address.to_owned()),
        None => Err(PlanError(format!("{key} names {address:?}, which is not HOST:PORT"))),
    };
    all.map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker_id(brokers: &str, listen: &str, node_id: Option<i64>) -> Result<Option<BrokerId>, String> {
        let config =
            Config { cluster_brokers: brokers.into(), listen: listen.into(), node_id, ..Config::default() };
        let found = RaftClusterConfig::of(&config).map(|found| found.and_then(|found| found.broker_id));
        found.map_err(|error| error.to_string())
    }

    #[test]
    fn advertised_peer_address_follows_the_peer_listener() {
        for (peer_listen, peer_host, address) in [
            ("", "", "public:9093"),
            ("0.0.0.0:7", "", "public:7"),
            ("10.0.0.1:7", "", "public:7"),
            ("10.9.0.1:7", "", "10.9.0.1:7"),
            ("10.9.0.1:7", "gateway", "gateway:7"),
        ] {
            let config = Config {
                listen: "10.0.0.1:9092".into(),
                advertised_address: Some("public:9092".into()),
                peer_listen: peer_listen.into(),
                peer_host: peer_host.into(),
                ..Config::default()
            };
            assert_eq!(RaftClusterConfig::from_seeds(&config, Vec::new()).address, address);
        }
    }

    #[test]
    fn a_broker_finds_itself_in_the_list() {
        assert_eq!(broker_id("", "a:1", None), Ok(None));
        assert_eq!(broker_id("a:9093, b:9093,c:9093", "b:9092", None), Ok(Some(2)));
        assert_eq!(broker_id("a:9093,b:9093", "x:9092", Some(2)), Ok(Some(2)));
        for (brokers, listen, id, expected) in [
            ("h:1,h:2", "h:9092", None, "-c node.id=1 for h:1, -c node.id=2 for h:2"),
            ("a:1,b:1", "a:9092", Some(3), "specify which broker"),
            ("a:1,b", "a:9092", None, "\"b\", which is not HOST:PORT"),
            ("a:1,b:0", "a:9092", None, "b:0"),
            ("a:1,a:1", "a:9092", None, "a:1 twice"),
        ] {
            let error = broker_id(brokers, listen, id).expect_err(brokers);
            assert!(error.contains(expected), "{error}");
        }
    }
}
