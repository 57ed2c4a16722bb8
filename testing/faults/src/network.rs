//! A small network on this machine: each broker has a network namespace of its own. So it can lose sight of the others, or of the
//! store, while clients see it. The network goes with its value.

use std::{fs, path::Path, process};

use crate::{folder::run, stop::Stop};

const PREFIX: &str = "klamm-faults-";
const NAMESPACES: &str = "/run/netns";
/// The last numbers of the addresses: of the clients, of the store, and of the first broker.
const CLIENTS: u64 = 1;
const STORE: u64 = 2;
const FIRST: u64 = 10;
/// Where nobody is.
const NOWHERE: &str = "02:00:00:00:00:01";

/// The peers that a broker can be cut off from.
#[derive(Debug, Clone, Copy)]
pub(crate) enum From {
    Brokers,
    Store,
}

/// The network of a cluster.
pub(crate) struct Network {
    bridge: String,
    /// The namespaces.
    hosts: Vec<String>,
    /// The prefix of all addresses.
    prefix: String,
}

impl Network {
    /// A network for so many brokers. It needs root, and a kernel with network namespaces.
    pub(crate) fn new(brokers: u64) -> Result<Self, Stop> {
        let pid = process::id();
        let [.., high, low] = pid.to_be_bytes();
        let hosts = (0..brokers).map(|number| format!("{PREFIX}{pid}-{number}")).collect();
        let network = Self { bridge: bridge(pid), hosts, prefix: format!("10.{}.{low}", 128 + high % 100) };
        network.build().map_err(Stop::Missing)?;
        Ok(network)
    }

    fn build(&self) -> Result<(), String> {
        let Self { bridge, hosts, .. } = self;
        ip(&format!("link add {bridge} type bridge"))?;
        for own in [CLIENTS, STORE] {
            ip(&format!("address add {}/24 dev {bridge}", self.number(own)))?;
        }
        ip(&format!("link set {bridge} up"))?;
        for (number, host) in (0..).zip(hosts) {
            let port = format!("{bridge}-{number}");
            ip(&format!("netns add {host}"))?;
            ip(&format!("link add {port} type veth peer name eth0 netns {host}"))?;
            ip(&format!("link set {port} master {bridge} up"))?;
            ip(&format!("-n {host} address add {}/24 dev eth0", self.number(FIRST + number)))?;
            ip(&format!("-n {host} link set eth0 up"))?;
            ip(&format!("-n {host} link set lo up"))?;
        }
        Ok(())
    }

    fn number(&self, last: u64) -> String {
        format!("{}.{last}", self.prefix)
    }

    /// The address of this machine by which brokers reach their store.
    pub(crate) fn store(&self) -> String {
        self.number(STORE)
    }

    /// Where clients reach a broker, and the command that runs a program there.
    pub(crate) fn place(&self, broker: u64) -> (String, Vec<String>) {
        let wrapper = ["ip", "netns", "exec", &self.hosts[broker as usize]].map(str::to_owned);
        (format!("{}:9092", self.number(FIRST + broker)), wrapper.to_vec())
    }

    /// Drops or restores the packets that the broker at `address` sends to `from`. While they are dropped, it gets no responses either.
    pub(crate) fn cut(&self, address: &str, from: From, is_cut: bool) -> Result<(), Stop> {
        let brokers = || 0..self.hosts.len() as u64;
        let one = brokers().find(|broker| self.place(*broker).0 == address).expect("a broker is there");
        let host = &self.hosts[one as usize];
        let others = match from {
            From::Brokers => brokers().filter(|other| *other != one).map(|other| FIRST + other).collect(),
            From::Store => vec![STORE],
        };
        for other in others {
            let other = self.number(other);
            ip(&match is_cut {
                true => {
                    format!("-n {host} neighbour replace {other} lladdr {NOWHERE} dev eth0 nud permanent")
                }
                false => format!("-n {host} neighbour del {other} dev eth0"),
            })
            .map_err(Stop::Wrong)?;
        }
        Ok(())
    }

    /// Drops or restores the packets of the connections that one broker opens to another's peer port.
    pub(crate) fn block_calls(&self, from: u64, to: u64, is_blocked: bool) -> Result<(), Stop> {
        let (host, verb) = (&self.hosts[from as usize], if is_blocked { "add" } else { "del" });
        ip(&format!("-n {host} rule {verb} to {} ipproto tcp dport 9093 blackhole", self.number(FIRST + to)))
            .map_err(Stop::Missing)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for host in &self.hosts {
            let _ = ip(&format!("netns del {host}"));
        }
        let _ = ip(&format!("link del {}", self.bridge));
    }
}

/// Removes what runs left behind whose processes are gone.
pub(crate) fn sweep() {
    for item in fs::read_dir(NAMESPACES).into_iter().flatten().flatten() {
        let name = item.file_name().to_string_lossy().into_owned();
        let pid = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next()?.parse::<u32>().ok());
        let Some(pid) = pid.filter(|pid| !Path::new(&format!("/proc/{pid}")).exists()) else { continue };
        let _ = ip(&format!("netns del {name}"));
        let _ = ip(&format!("link del {}", bridge(pid)));
    }
}

/// Names of network interfaces have at most 15 letters.
fn bridge(pid: u32) -> String {
    format!("kf{pid}")
}

fn ip(words: &str) -> Result<(), String> {
    run("ip", &words.split(' ').collect::<Vec<_>>())
}
