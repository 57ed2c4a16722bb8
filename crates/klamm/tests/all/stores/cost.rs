//! Tests of `klamm storage cost` against a real S3 server.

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

/// Runs `klamm storage cost`, and calls `while_writing` with the process once it starts writing. Returns its stdout, its stderr and whether
/// it succeeded, or `None` if no S3 server is available.
fn run_cost(flags: &[&str], while_writing: impl FnOnce(&Child)) -> Option<(String, String, bool)> {
    let server = match Server::s3() {
        Ok(server) => server,
        Err(reason) => {
            not_run(&reason);
            return None;
        }
    };
    let mut cost = command(KLAMM);
    cost.args(["storage", "cost", "--store", &server.url().replacen("klamm?", "klamm/blob/here?", 1)]);
    cost.args(flags).envs(environment()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut cost = cost.spawn().expect("it starts");
    let mut lines = BufReader::new(cost.stderr.take().expect("it is piped")).lines().map_while(Result::ok);
    let mut stderr: Vec<_> = lines.by_ref().take_while(|line| line != "writing").collect();
    while_writing(&cost);
    stderr.extend(lines);
    let mut stdout = String::new();
    cost.stdout.take().expect("it is piped").read_to_string(&mut stdout).expect("it is text");
    let succeeded = cost.wait().expect("it ends").success();

    let store = klamm_store_object::open(&server.url(), &environment()).expect("it is a URL");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("threads");
    let left = runtime.block_on(store.blobs().list("here")).expect("it answers");
    assert!(left.is_empty(), "{left:?}");
    Some((stdout, stderr.join("\n"), succeeded))
}

#[test]
fn reports_requests_and_their_prices() {
    let flags = ["--rate", "5MB/s", "--for", "2s", "-o", "json"];
    let Some((stdout, stderr, succeeded)) = run_cost(&flags, |_| {}) else { return };
    assert!(succeeded, "{stderr}");
    let costs: serde_json::Value = serde_json::from_str(&stdout).expect("it is JSON");
    let number = |list: &str, row: usize, column: &str| costs[list][row][column].as_f64().unwrap_or_default();
    // Each GiB of records is sent twice: once to the journal, and once in a segment.
    assert!(number("requests", 0, "MiB sent") > 2000.0, "{stdout}");
    assert!(
        number("requests", 1, "reading 1 GiB") > 1.0 && number("requests", 1, "MiB read") > 1000.0,
        "{stdout}"
    );
    assert!(number("prices", 0, "writing 1 GiB") > 0.0005, "{stdout}");
}

#[test]
fn ctrl_c_leaves_no_objects_in_the_store() {
    let stop = |cost: &Child| {
        std::thread::sleep(std::time::Duration::from_secs(1));
        kill_process(Pid::from_child(cost), Signal::INT).expect("it runs");
    };
    let Some((_, stderr, succeeded)) = run_cost(&[], stop) else { return };
    assert!(
        !succeeded && stderr.ends_with("klamm: stopped before the end; nothing is left in the store"),
        "{stderr}"
    );
}
