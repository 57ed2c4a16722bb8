//! Three brokers of Apache Kafka or of Klamm, with the ids 1 to 3. Clients log in as `admin`, so that ACLs and tokens work.

use std::thread;

use klamm_conformance::{Server, TempDir};
use klamm_testing::free_address;

use crate::access::{script, secured_properties};

/// The name and the password of the super user.
pub(crate) const ADMIN: &str = "admin";

/// The configuration that both clusters get.
const COMMON: [&str; 7] = [
    "auto.leader.rebalance.enable=false",
    "group.initial.rebalance.delay.ms=0",
    "group.consumer.assignment.interval.ms=0",
    "group.consumer.heartbeat.interval.ms=5000",
    "group.streams.initial.rebalance.delay.ms=0",
    "group.streams.assignment.interval.ms=0",
    "offsets.retention.check.interval.ms=86400000",
];

/// Kafka's additional configuration. Share groups are assigned at once, as in Klamm. A busy machine must not cause an election, and
/// retention must not delete the rows' records.
const KAFKA_ONLY: [&str; 4] = [
    "group.share.assignment.interval.ms=0",
    "controller.quorum.fetch.timeout.ms=6000",
    "controller.quorum.election.timeout.ms=3000",
    "log.initial.task.delay.ms=86400000",
];

/// A running cluster. Dropping it stops its brokers.
pub(crate) enum Brokers {
    Kafka { addresses: Vec<String>, folder: TempDir },
    Klamm(Vec<Server>),
}

impl Brokers {
    pub(crate) fn kafka() -> Self {
        let properties =
            format!("{}{}\n{}", secured_properties(""), COMMON.join("\n"), KAFKA_ONLY.join("\n"));
        let folder = TempDir::new();
        let started = script(&folder).arg("cluster").env("KLAMM_ORACLE_PROPERTIES", properties).output();
        let started = started.expect("a shell");
        assert!(started.status.success(), "{}", String::from_utf8_lossy(&started.stderr));
        let addresses = String::from_utf8_lossy(&started.stdout).lines().map(str::to_owned).collect();
        Self::Kafka { addresses, folder }
    }

    pub(crate) fn klamm() -> Self {
        let address = || free_address();
        let peers = [(); 3].map(|()| address()).join(",");
        let start = |id: i64| {
            let (node, user) = (format!("node.id={id}"), format!("sasl.first.user={ADMIN}:{ADMIN}"));
            let own = [node.as_str(), user.as_str(), "cluster.secret=a-secret-for-the-brokers-of-the-oracle"];
            let keys = own.into_iter().chain(COMMON).flat_map(|key| ["-c", key]);
            let arguments: Vec<_> = ["--cluster", peers.as_str()].into_iter().chain(keys).collect();
            Server::start_on(&format!("SASL_PLAINTEXT://{}", address()), &arguments)
        };
        let servers = thread::scope(|scope| {
            [1, 2, 3].map(|id| scope.spawn(move || start(id))).map(|broker| broker.join().expect("it starts"))
        });
        Self::Klamm(servers.into())
    }

    pub(crate) fn address(&self, id: i64) -> &str {
        match self {
            Self::Kafka { addresses, .. } => &addresses[id as usize - 1],
            Self::Klamm(servers) => servers[id as usize - 1].addr(),
        }
    }

    /// Sends SIGKILL to a broker.
    pub(crate) fn kill(&mut self, id: i64) {
        match self {
            Self::Kafka { folder, .. } => {
                let status = script(folder).args(["kill", &id.to_string()]).status().expect("a shell");
                assert!(status.success(), "Kafka's broker {id} was not killed");
            }
            Self::Klamm(servers) => servers[id as usize - 1].kill9(),
        }
    }
}

impl Drop for Brokers {
    fn drop(&mut self) {
        if let Self::Kafka { folder, .. } = self {
            let _ = script(folder).arg("stop").status();
        }
    }
}
