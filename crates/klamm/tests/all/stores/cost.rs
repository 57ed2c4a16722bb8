//! `klamm storage cost` over a real server.

use std::{
    io::{BufRead as _, BufReader, Read as _},
    process::{Child, Stdio},
};

use klamm_testing::{
    Signal, command, not_run,
    servers::{Server, environment},
};
use rustix::process::{Pid, kill_process};

use super::KLAMM;

/// Runs it. `meanwhile` gets the process when it writes. Gives what it said on each output, and whether all was well.
fn measured(flags: &[&str], meanwhile: impl FnOnce(&Child)) -> Option<(String, String, bool)> {
    let server = match Server::s3() {
        Ok(server) => server,
        Err(why) => {
            not_run(&why);
            return None;
        }
    };
    let mut cost = command(KLAMM);
    cost.args(["storage", "cost", "--store", &server.url().replacen("klamm?", "klamm/blob/here?", 1)]);
    cost.args(flags).envs(environment()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut cost = cost.spawn().expect("it starts");
    let mut lines = BufReader::new(cost.stderr.take().expect("it is piped")).lines().map_while(Result::ok);
    let mut said: Vec<_> = lines.by_ref().take_while(|line| line != "writing").collect();
    meanwhile(&cost);
    said.extend(lines);
    let mut out = String::new();
    cost.stdout.take().expect("it is piped").read_to_string(&mut out).expect("it is text");
    let good = cost.wait().expect("it ends").success();

    let store = klamm_store_object::open(&server.url(), &environment()).expect("it is a URL");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("threads");
    let left = runtime.block_on(store.blobs().list("here")).expect("it answers");
    assert!(left.is_empty(), "{left:?}");
    Some((out, said.join("\n"), good))
}

#[test]
fn requests_and_their_prices() {
    let flags = ["--rate", "5MB/s", "--for", "2s", "-o", "json"];
    let Some((out, said, good)) = measured(&flags, |_| {}) else { return };
    assert!(good, "{said}");
    let costs: serde_json::Value = serde_json::from_str(&out).expect("it is JSON");
    let number = |list: &str, row: usize, column: &str| costs[list][row][column].as_f64().unwrap_or_default();
    // Once in the journal, once in a segment.
    assert!(number("requests", 0, "MiB sent") > 2000.0, "{out}");
    assert!(
        number("requests", 1, "reading 1 GiB") > 1.0 && number("requests", 1, "MiB read") > 1000.0,
        "{out}"
    );
    assert!(number("prices", 0, "writing 1 GiB") > 0.0005, "{out}");
}

#[test]
fn ctrl_c_leaves_nothing() {
    let stop = |cost: &Child| {
        std::thread::sleep(std::time::Duration::from_secs(1));
        kill_process(Pid::from_child(cost), Signal::INT).expect("it runs");
    };
    let Some((_, said, good)) = measured(&[], stop) else { return };
    assert!(!good && said.ends_with("klamm: stopped before the end; nothing is left in the store"), "{said}");
}
