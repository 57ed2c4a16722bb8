//! Kafka Streams counts words exactly once (`exactly_once_v2`) and is killed in the middle of its work. Its counts come back from a
//! compacted topic.

use std::collections::BTreeMap;
use std::process::Child;
use std::thread;
use std::time::Duration;

use klamm_conformance::{Broker, Client, Record, Tool};
use serde_json::json;

const LINES: [&str; 4] = ["a b", "b c a", "c", "a a d"];
const WORDS: usize = 9;
const DEATHS: usize = 3;

struct App(Child);

impl App {
    fn start(address: &str) -> App {
        let mut command = Tool::WordCount.command();
        App(command.args([address, "lines", "counts"]).spawn().expect("it starts"))
    }
}

impl Drop for App {
    fn drop(&mut self) {
        self.0.kill().expect("it works until it is killed");
        self.0.wait().expect("it has ended");
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn words_are_counted_once() {
    let broker = Broker::start_with(&["-c", "group.initial.rebalance.delay.ms=0"]);
    let mut client = Client::start(Tool::Confluent, broker.addr());
    for topic in ["lines", "counts"] {
        client.call(json!({"do": "create", "topic": topic}));
    }
    let mut written = 0;
    let mut write = |client: &mut Client, times: usize| {
        let line =
            |line: &str| Record { value: Some(line.as_bytes().to_vec()), ..Record::text(1, "")[0].clone() };
        let lines: Vec<_> = (0..times).flat_map(|_| LINES.map(line)).collect();
        client.produce("lines", &lines, json!({}));
        written += times * WORDS;
        written
    };
    for death in 0..DEATHS {
        let app = App::start(broker.addr());
        let written = write(&mut client, 20);
        client.consume_as("counts", "earliest", written, true);
        write(&mut client, 200);
        thread::sleep(Duration::from_millis(60 * death as u64));
        drop(app);
    }
    let _app = App::start(broker.addr());
    let written = write(&mut client, 1);
    let mut counts = BTreeMap::<Vec<u8>, u64>::new();
    for read in client.consume_as("counts", "earliest", written, true) {
        let (word, count) = (read.record.key.expect("a word"), read.record.value.expect("a count"));
        let before = counts.entry(word).or_default();
        *before += 1;
        assert_eq!(count, before.to_string().into_bytes(), "a count is left out, or comes twice");
    }
    assert_eq!(counts.values().sum::<u64>(), written as u64);
}
