//! The command line tools in pipes: readers that go away early, standard error that nobody reads.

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
fn a_group_goes_on_after_what_its_reader_took() {
    if klamm_testing::find_program("jq").is_none() {
        return klamm_testing::not_run("jq is missing");
    }
    let broker = Broker::start();
    broker.good("produce|t|-q", numbers(1..=1000));
    let read = |line: &str| {
        let (out, err, good) = broker.shell(line, b"");
        assert!(good, "{line}: {err}");
        out
    };
    assert_eq!(read("klamm consume t --group g --from-beginning | head -3"), "1\n2\n3\n");
    assert!(broker.good("group|lag|g", "").ends_with("3  1000  997\n"));
    assert_eq!(read("klamm consume t --group g --json | head -2 | jq -r .value"), "4\n5\n");
    // The pipe has something in it already.
    assert_eq!(read("{ seq 20000; klamm consume t --group g; } | sed -n '20001,20002p; 20002q'"), "6\n7\n");
    assert_eq!(broker.good("consume|t|--group|g|-e", ""), numbers(8..=1000));
}

#[test]
fn a_group_counts_a_long_record_when_all_of_it_was_read() {
    let broker = Broker::start();
    let long = |letter: &str| letter.repeat(100_000) + "\n";
    broker.good("produce|t|-q", [long("a"), long("b"), long("c")].concat());
    let (out, err, good) = broker.shell("klamm consume t --group g --from-beginning | head -c 100002", b"");
    assert!(good && out == long("a") + "b", "{err}");
    assert_eq!(broker.good("consume|t|--group|g|-c|1", ""), long("b"));
}

#[test]
fn a_reader_that_has_enough_ends_it_without_a_further_record() {
    let broker = Broker::start();
    broker.good("produce|t|-q", "one\n");
    assert_eq!(broker.shell("klamm consume t | head -1", b"").0, "one\n");
    assert_eq!(broker.shell("klamm consume t --group g --from-beginning | head -1", b"").0, "one\n");
    assert_eq!(broker.good("consume|t|--group|g|-e", ""), "");
}

#[test]
fn a_signal_ends_it_although_nobody_reads() {
    let broker = Broker::start();
    broker.good("produce|t|-q", "0123456789\n".repeat(100_000));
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
    assert!(broker.good("group|lag|g", "").ends_with("1  100000  99999\n"));
}

#[test]
fn standard_error_that_nobody_reads_stops_nothing() {
    let broker = Broker::start();
    let input = "{\"value\":1}\nnonsense\n".repeat(1000);
    let (_, _, good) = broker.shell("klamm produce t --json 2>/dev/full", input.as_bytes());
    assert!(!good);
    assert_eq!(broker.good("consume|t|-e", "").lines().count(), 1000);
}

#[test]
fn a_broker_goes_on_when_its_log_is_full() {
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
fn standard_output_that_nobody_reads_stops_no_change() {
    let broker = Broker::start();
    broker.good("topic|create|t", "");
    broker.shell("klamm topic alter t -p 2 -c retention.ms=5000 | true", b"");
    broker.shell("klamm topic alter t -p 3 -c retention.ms=7000 >/dev/full", b"");
    let described = broker.good("topic|describe|t", "");
    assert!(described.ends_with("\nretention.ms=7000\n") && described.lines().count() == 6, "{described}");
}
