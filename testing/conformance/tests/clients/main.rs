//! Real clients against the broker: a `klamm` of each test's own, or the broker at `KLAMM_CONFORMANCE_BOOTSTRAP`.
#![allow(clippy::disallowed_methods)] // Drives real processes and files from outside; nothing here is simulated.

use klamm_conformance::{Broker, Client, Tool};

/// A broker and one client of it.
fn pair(tool: Tool) -> (Broker, Client) {
    let broker = Broker::start();
    let client = Client::start(tool, broker.addr());
    (broker, client)
}

/// One test for each client that takes commands.
macro_rules! with_each_client {
    ($check:path) => {
        #[test]
        #[ignore = "needs clients: ./test main"]
        fn kafka_python() {
            $check(klamm_conformance::Tool::KafkaPython);
        }
        #[test]
        #[ignore = "needs clients: ./test main"]
        fn confluent() {
            $check(klamm_conformance::Tool::Confluent);
        }
        #[test]
        #[ignore = "needs clients: ./test main"]
        fn aiokafka() {
            $check(klamm_conformance::Tool::Aiokafka);
        }
        #[test]
        #[ignore = "needs clients: ./test main"]
        fn kafkajs() {
            $check(klamm_conformance::Tool::Kafkajs);
        }
        #[test]
        #[ignore = "needs clients: ./test main"]
        fn java() {
            $check(klamm_conformance::Tool::Java);
        }
        #[test]
        #[ignore = "needs clients: ./test main"]
        fn franz_go() {
            $check(klamm_conformance::Tool::FranzGo);
        }
        #[test]
        #[ignore = "needs clients: ./test main"]
        fn sarama() {
            $check(klamm_conformance::Tool::Sarama);
        }
        #[test]
        #[ignore = "needs clients: ./test main"]
        fn rust() {
            $check(klamm_conformance::Tool::Rust);
        }
    };
}

mod administration;
mod connect;
mod cross;
mod delivery;
mod filters;
mod grpc;
mod interfaces;
mod kcat;
mod monitoring;
mod moving;
mod offsets;
mod offsets_topic;
mod racks;
mod restart;
mod round_trip;
mod security;
mod shapes;
mod streams;
mod topics;
mod tutorial;
mod wake;
