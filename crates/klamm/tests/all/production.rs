//! Tests of common production faults: full disks, damaged data, stalled stores and wrong clocks. This file has the shared helpers.

mod clocks;
mod damage;
mod full_disks;
mod memory;

use std::{
    fs::{self, OpenOptions},
    path::{Path, PathBuf},
    process::Command,
};

use klamm_testing::{
    Process, command,
    servers::{environment, free_port},
};

use crate::common::{
    binary,
    stores::{Broker, LIMIT},
};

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
        let peers = [(); 3].map(|()| format!("127.0.0.1:{}", free_port())).join(",");
        let node = |(data, id)| {
            Self::new(
                data,
                logs.join(format!("{id}.log")),
                &format!("--cluster {peers} -c node.id={id} {flags}"),
            )
        };
        (data.into_iter().zip(1..).map(node).collect(), peers)
    }

    fn launch(&self) -> (Process, String) {
        let mut serve: Command = match self.wrapper {
            [] => command(binary()),
            [program, arguments @ ..] => {
                let mut wrapper = command(program);
                wrapper.args(arguments).arg(binary());
                wrapper
            }
        };
        let http = format!("127.0.0.1:{}", free_port());
        serve.args(["serve", "--listen", "127.0.0.1:0", "--http", &http, "--data"]).arg(&self.data);
        serve.args(self.flags.split_whitespace()).envs(environment());
        serve.stderr(OpenOptions::new().create(true).append(true).open(&self.log).unwrap());
        (Process::spawn(&mut serve).expect("it starts"), http)
    }

    fn ready(&self, (mut process, http): (Process, String)) -> Broker {
        let address = process.ready(LIMIT).unwrap_or_else(|error| panic!("{error}\n{}", self.log()));
        Broker { process, address, http }
    }

    fn start(&self) -> Broker {
        self.ready(self.launch())
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }
}

fn start_all(nodes: &[Node]) -> Vec<Broker> {
    let launched: Vec<_> = nodes.iter().map(Node::launch).collect();
    nodes.iter().zip(launched).map(|(node, launched)| node.ready(launched)).collect()
}

impl Broker {
    fn succeeds(&self, line: &str) -> bool {
        self.run(&format!("({line}) > /dev/null 2>&1 && echo yes || true")) == "yes\n"
    }

    fn get(&self, path: &str) -> String {
        self.run(&format!("curl -s --noproxy '*' $HTTP{path}"))
    }

    fn count(&self, topic: &str) -> usize {
        self.run(&format!("timeout 60 klamm consume {topic} -e -f '%o\\n' 2> /dev/null")).lines().count()
    }
}
