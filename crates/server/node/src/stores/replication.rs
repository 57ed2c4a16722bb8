//! The brokers of a cluster that keeps everything on its own disks. Pure.

use std::{net::IpAddr, path::PathBuf};

use klamm_model::BrokerId;

use super::PlanError;
use crate::{
    Config,
    config::{SECRET_BYTES_MIN, is_loopback},
};

/// The port where brokers listen for each other if nobody says another one.
const PORT: u16 = 9093;

/// What the configuration says of such a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Replication {
    /// Where this broker keeps its part.
    pub(crate) folder: PathBuf,
    /// Where the other brokers reach this one.
    pub(crate) address: String,
    /// Where it listens for them.
    pub(crate) listen: String,
    /// Where some of the others are.
    pub(crate) seeds: Vec<String>,
    /// With how many brokers the cluster begins; 0 if this one may not begin it.
    pub(crate) expects: usize,
    /// This broker's id, if it is known already.
    pub(crate) number: Option<BrokerId>,
}

impl Replication {
    /// The host by which the other brokers reach this one.
    pub(crate) fn host(&self) -> Option<String> {
        host(&self.address)
    }

    /// Whoever reaches a broker without a secret, or guesses it, can be one.
    pub(crate) fn check_secret(&self, config: &Config) -> Result<(), PlanError> {
        if is_loopback(&self.listen) || config.cluster_secret.len() >= SECRET_BYTES_MIN {
            return Ok(());
        }
        // Logins would protect nothing: another broker has all records.
        let has_logins =
            config.listeners().is_ok_and(|doors| doors.iter().any(|door| config.authenticates_clients(door)));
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

    /// None if there is no such cluster.
    pub(crate) fn of(config: &Config) -> Result<Option<Self>, PlanError> {
        let brokers = addresses("cluster.brokers", &config.cluster_brokers)?;
        let seeds = addresses("cluster.seeds", &config.cluster_seeds)?;
        match (brokers.is_empty(), seeds.is_empty() && config.cluster_bootstrap_expect == 0) {
            (true, true) => Ok(None),
            (true, false) => Ok(Some(Self::among(config, seeds))),
            (false, true) => Self::in_list(config, brokers).map(Some),
            (false, false) => Err(PlanError(
                "cluster.brokers names all brokers of a cluster, cluster.seeds some of them; keep one of the two".to_owned(),
            )),
        }
    }

    /// The brokers find each other: one address is enough.
    fn among(config: &Config, seeds: Vec<String>) -> Self {
        let listen = match config.peer_listen.as_str() {
            "" => format!("{}:{PORT}", host(config.first_address()).unwrap_or_default()),
            given => given.to_owned(),
        };
        let advertised = config.first_advertised().and_then(host);
        let bound =
            host(&listen).filter(|host| host.parse::<IpAddr>().map_or(true, |ip| !ip.is_unspecified()));
        let own = config.own_peer_host().or(advertised).or(bound).unwrap_or_else(klamm_env::host_name);
        let port = listen.rsplit_once(':').map_or("", |(_, port)| port);
        Self {
            folder: config.data.clone(),
            address: format!("{own}:{port}"),
            listen,
            seeds,
            expects: config.cluster_bootstrap_expect,
            number: config.node_id.and_then(|id| BrokerId::try_from(id).ok()),
        }
    }

    /// All brokers have the same list. The place there is the id.
    fn in_list(config: &Config, brokers: Vec<String>) -> Result<Self, PlanError> {
        let all = || brokers.iter().enumerate().map(|(at, broker)| (at as BrokerId + 1, broker));
        if let Some((_, twice)) =
            all().find(|(number, one)| all().any(|(other, two)| other > *number && two == *one))
        {
            return Err(PlanError(format!("cluster.brokers names {twice} twice")));
        }
        let own = [config.first_advertised().unwrap_or_default(), config.first_address()].map(host);
        let is_own = |broker: &str| own.contains(&host(broker));
        let number = match config.node_id {
            Some(id) => all().find(|(number, _)| i64::from(*number) == id).map(|(number, _)| number),
            None => match all().filter(|(_, broker)| is_own(broker)).collect::<Vec<_>>()[..] {
                [(number, _)] => Some(number),
                _ => None,
            },
        };
        let Some(number) = number else {
            let choices: Vec<_> =
                all().map(|(number, broker)| format!("-c node.id={number} for {broker}")).collect();
            return Err(PlanError(format!(
                "specify which broker of the cluster this is: {}",
                choices.join(", ")
            )));
        };
        let address = brokers[number as usize - 1].clone();
        let listen = Some(config.peer_listen.clone()).filter(|listen| !listen.is_empty());
        let (listen, expects) = (listen.unwrap_or_else(|| address.clone()), brokers.len());
        let folder = config.data.clone();
        Ok(Self { folder, address, listen, seeds: brokers, expects, number: Some(number) })
    }
}

/// Where a process listens that is only a seed.
pub(crate) fn seed_address(config: &Config) -> Result<String, PlanError> {
    let seed = Replication::among(config, Vec::new());
    seed.check_secret(config).map(|()| seed.listen)
}

impl Config {
    /// The host by which other brokers reach this one, if it is not the one that clients use.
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

/// The host of an address that others can reach.
fn host(address: &str) -> Option<String> {
    let (host, port) = address.rsplit_once(':')?;
    port.parse::<u16>().ok().filter(|port| *port > 0 && !host.is_empty()).map(|_| host.to_owned())
}

fn addresses(key: &str, text: &str) -> Result<Vec<String>, PlanError> {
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

    fn number(brokers: &str, listen: &str, node_id: Option<i64>) -> Result<Option<BrokerId>, String> {
        let config =
            Config { cluster_brokers: brokers.into(), listen: listen.into(), node_id, ..Config::default() };
        let found = Replication::of(&config).map(|found| found.and_then(|found| found.number));
        found.map_err(|error| error.to_string())
    }

    #[test]
    fn peers_are_told_the_network_on_which_a_broker_listens_for_them() {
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
            assert_eq!(Replication::among(&config, Vec::new()).address, address);
        }
    }

    #[test]
    fn a_broker_finds_itself_in_the_list() {
        assert_eq!(number("", "a:1", None), Ok(None));
        assert_eq!(number("a:9093, b:9093,c:9093", "b:9092", None), Ok(Some(2)));
        assert_eq!(number("a:9093,b:9093", "x:9092", Some(2)), Ok(Some(2)));
        for (brokers, listen, id, told) in [
            ("h:1,h:2", "h:9092", None, "-c node.id=1 for h:1, -c node.id=2 for h:2"),
            ("a:1,b:1", "a:9092", Some(3), "specify which broker"),
            ("a:1,b", "a:9092", None, "\"b\", which is not HOST:PORT"),
            ("a:1,b:0", "a:9092", None, "b:0"),
            ("a:1,a:1", "a:9092", None, "a:1 twice"),
        ] {
            let error = number(brokers, listen, id).expect_err(brokers);
            assert!(error.contains(told), "{error}");
        }
    }
}
