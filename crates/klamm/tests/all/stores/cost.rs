//! Tests of `klamm storage cost` against a real S3 server.

use std::{
    io::{BufRead as _, BufReader, Read as _},
    process::{Child, Stdio},
};

use klamm_testing::{
    Signal, command, eventually, not_run,
    servers::{Server, environment},
};
use rustix::process::{Pid, kill_process};

use super::KLAMM;
use crate::common::serve;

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
#[ignore = "needs an object store: ./test main"]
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
#[ignore = "needs an object store: ./test main"]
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

#[test]
#[ignore = "needs an object store: ./test main"]
fn a_running_cluster_reports_its_cost() {
    let server = match Server::s3() {
        Ok(server) => server,
        Err(reason) => return not_run(&reason),
    };
    let broker = serve()
        .http("--http")
        .args(["--store", &server.url()])
        .set(["klamm.put.interval.ms=0", "http.history.interval.ms=200"])
        .envs(environment())
        .start();
    broker.run("klamm topic create orders && klamm config set klamm.price.million.writes=7.5");
    let error = broker.run("! klamm config set klamm.price.million.writes=1,5 2>&1");
    assert!(error.contains("such as 0.5"), "{error}");

    let await_doctor = |load: &str, is_expected: fn(&str) -> bool| {
        eventually(|| {
            broker.run(load);
            let mut doctor = command(KLAMM);
            doctor.args(["doctor", "--listen", &broker.address, "--store", &server.url()]);
            // Without `timedatectl`, the command does not query this machine's time service.
            let output = doctor.envs(environment()).env("PATH", "").output().unwrap();
            let findings = String::from_utf8(output.stdout).unwrap();
            assert!(output.status.success(), "{findings}");
            if is_expected(&findings) { Ok(()) } else { Err(findings) }
        });
    };
    let produce = r#"curl -sf --noproxy '*' -H 'content-type: application/json' -d '{"records":[{"value":"v"}]}' \
        $(yes $HTTP/api/v1/topics/orders/records | head -50)"#;
    await_doctor(produce, |findings| findings.contains("run `klamm config set klamm.put.interval.ms=250`"));

    for line in ["klamm storage cost --cluster -o json", "curl -sf --noproxy '*' $HTTP/api/v1/overview/cost"]
    {
        let estimate: serde_json::Value = serde_json::from_str(&broker.run(line)).unwrap();
        let (puts, storage) = (&estimate["items"][0], &estimate["items"][5]);
        assert!(puts["price"] == 7.5 && puts["monthly_dollars"].as_f64() > Some(1.0), "{estimate}");
        assert!(storage["item"] == "storage" && storage["quantity"].as_f64() > Some(0.0), "{estimate}");
        assert_eq!(estimate["warnings"], serde_json::json!([]));
    }
    assert!(broker.run("klamm storage cost --cluster").contains("in 30 days, at the rates of the last"));
    let metrics = broker.run("curl -sf --noproxy '*' $HTTP/metrics");
    assert!(metrics.contains(r#"klamm_cost_monthly_dollars{item="put",basis="measured"} "#), "{metrics}");

    broker.run("klamm config set klamm.put.interval.ms=250");
    await_doctor("true", |findings| findings.contains("ok      cost: $"));
}
