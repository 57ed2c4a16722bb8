//! The command-line tools in pipelines: readers that exit early, and output that can't be written.

use std::{fmt::Write as _, io::Read as _, process::Stdio};

use klamm_testing::{Process, Signal, TempDir, command};

use super::{Broker, LIMIT, klamm};

fn numbers(range: std::ops::RangeInclusive<u32>) -> String {
    range.fold(String::new(), |mut text, number| {
        writeln!(text, "{number}").expect("a string takes all");
        text
    })
}

#[test]
#[ignore = "needs jq: ./test main"]
fn a_group_commits_only_the_records_that_the_pipe_reader_read() {
    if klamm_testing::find_program("jq").is_none() {
        return klamm_testing::not_run("jq is missing");
    }
    let broker = Broker::start();
    broker.run_ok("produce|t|-q", numbers(1..=1000));
    let read = |line: &str| {
        let (out, err, succeeded) = broker.shell(line, b"");
        assert!(succeeded, "{line}: {err}");
        out
    };
    assert_eq!(read("klamm consume t --group g --from-beginning | head -3"), "1\n2\n3\n");
    assert!(broker.run_ok("group|lag|g", "").ends_with("3  1000  997\n"));
    assert_eq!(read("klamm consume t --group g --json | head -2 | jq -r .value"), "4\n5\n");
    // The pipe already contains another program's output.
    assert_eq!(read("{ seq 20000; klamm consume t --group g; } | sed -n '20001,20002p; 20002q'"), "6\n7\n");
    assert_eq!(broker.run_ok("consume|t|--group|g|-e", ""), numbers(8..=1000));
}

#[test]
fn a_group_commits_a_long_record_only_once_it_is_fully_read() {
    let broker = Broker::start();
    let long = |letter: &str| letter.repeat(100_000) + "\n";
    broker.run_ok("produce|t|-q", [long("a"), long("b"), long("c")].concat());
    let (out, err, succeeded) =
        broker.shell("klamm consume t --group g --from-beginning | head -c 100002", b"");
    assert!(succeeded && out == long("a") + "b", "{err}");
    assert_eq!(broker.run_ok("consume|t|--group|g|-c|1", ""), long("b"));
}

#[test]
fn consume_notices_a_closed_pipe_without_a_new_record() {
    let broker = Broker::start();
    broker.run_ok("produce|t|-q", "one\n");
    assert_eq!(broker.shell("klamm consume t | head -1", b"").0, "one\n");
    assert_eq!(broker.shell("klamm consume t --group g --from-beginning | head -1", b"").0, "one\n");
    assert_eq!(broker.run_ok("consume|t|--group|g|-e", ""), "");
}

#[test]
fn a_signal_stops_consume_while_the_reader_is_stalled() {
    let broker = Broker::start();
    broker.run_ok("produce|t|-q", "0123456789\n".repeat(100_000));
    for line in ["consume t", "consume t --group g --from-beginning"] {
        let mut process = klamm()
            .args(line.split(' '))
            .args(["-b", &broker.address])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut reader = process.stdout.take().unwrap();
        reader.read_exact(&mut [0; 11]).unwrap();
        assert!(command("kill").arg(process.id().to_string()).status().unwrap().success());
        assert!(process.wait().unwrap().success(), "{line}");
    }
    assert!(broker.run_ok("group|lag|g", "").ends_with("1  100000  99999\n"));
}

#[test]
fn unwritable_stderr_does_not_stop_produce() {
    let broker = Broker::start();
    let input = "{\"value\":1}\nnonsense\n".repeat(1000);
    let (_, _, succeeded) = broker.shell("klamm produce t --json 2>/dev/full", input.as_bytes());
    assert!(!succeeded);
    assert_eq!(broker.run_ok("consume|t|-e", "").lines().count(), 1000);
}

#[test]
fn a_broker_runs_with_an_unwritable_log() {
    let folder = TempDir::new();
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let mut serve = klamm();
    serve.args(["serve", "--listen", "127.0.0.1:0", "-c", "klamm.log=debug", "--data"]).arg(folder.path());
    let mut process = Process::spawn(serve.stderr(full)).unwrap();
    process.ready(LIMIT).expect("it serves");
    process.signal(Signal::TERM).unwrap();
    assert!(process.wait(LIMIT).expect("it ends").success());
}

#[test]
fn unwritable_stdout_does_not_prevent_a_change() {
    let broker = Broker::start();
    broker.run_ok("topic|create|t", "");
    broker.shell("klamm topic alter t -p 2 -c retention.ms=5000 | true", b"");
    broker.shell("klamm topic alter t -p 3 -c retention.ms=7000 >/dev/full", b"");
    let described = broker.run_ok("topic|describe|t", "");
    assert!(described.ends_with("\nretention.ms=7000\n") && described.lines().count() == 6, "{described}");
}
