//! Tests of common production faults: full disks, damaged data, stalled stores and wrong clocks. This file has the shared helpers.

mod clocks;
mod damage;
mod full_disks;
mod memory;

use std::{
    fs,
    path::{Path, PathBuf},
};

use klamm_testing::{Broker, Launched, Serve, free_address, servers::environment};

use crate::common::binary;

/// Returns a script that writes about a megabyte of incompressible records, and fails if it takes more than three seconds.
fn produce(topic: &str) -> String {
    format!("head -c 750000 /dev/urandom | base64 -w 10000 | timeout 3 klamm produce {topic} -q")
}

/// A broker's paths and flags, from which it can be started and restarted.
struct Node {
    data: PathBuf,
    log: PathBuf,
    flags: String,
    /// A program that wraps the broker, such as strace, with its arguments.
    wrapper: &'static [&'static str],
}

impl Node {
    fn new(data: PathBuf, log: PathBuf, flags: &str) -> Self {
        Self { data, log, flags: flags.to_owned(), wrapper: &[] }
    }

    /// Returns three nodes that replicate with Raft, and their peer addresses. Their logs go to the directory `logs`.
    fn three(data: [PathBuf; 3], logs: &Path, flags: &str) -> (Vec<Self>, String) {
        let peers = [(); 3].map(|()| free_address()).join(",");
        let node = |(data, id)| {
            Self::new(
                data,
                logs.join(format!("{id}.log")),
                &format!("--cluster {peers} -c node.id={id} {flags}"),
            )
        };
        (data.into_iter().zip(1..).map(node).collect(), peers)
    }

    fn launch(&self) -> Launched {
        let serve = Serve::under(self.wrapper, binary()).http("--http").data(&self.data).flags(&self.flags);
        serve.envs(environment()).log(&self.log).launch()
    }

    fn start(&self) -> Broker {
        self.launch().ready()
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }
}

fn start_all(nodes: &[Node]) -> Vec<Broker> {
    let launched: Vec<_> = nodes.iter().map(Node::launch).collect();
    launched.into_iter().map(Launched::ready).collect()
}

fn count_records(broker: &Broker, topic: &str) -> usize {
    broker.run(&format!("timeout 60 klamm consume {topic} -e -f '%o\\n' 2> /dev/null")).lines().count()
}
