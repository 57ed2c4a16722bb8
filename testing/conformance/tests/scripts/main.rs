//! Scripts of members of groups, in every client that has them, and runs of Kafka's own tools (`tools`): against a `klamm` of each test's own, and, where
//! `KLAMM_CONFORMANCE_BOOTSTRAP` names Apache Kafka, against it at the same time; what the scripts report must be equal.
#![allow(clippy::disallowed_methods)] // Drives real processes from outside; nothing here is simulated.

mod script;

use std::{env, thread};

use klamm_conformance::{Server, Tool};

use crate::script::{Script, Supported};

/// One test for each client that takes commands, or for each one that is listed.
macro_rules! with_each_client {
    ($script:path, without: $without:expr) => {
        with_each_client! { $script, $without,
            kafka_python KafkaPython confluent Confluent aiokafka Aiokafka kafkajs Kafkajs
            java Java franz_go FranzGo sarama Sarama rust Rust
        }
    };
    ($script:path, $without:expr, $($name:ident $tool:ident)*) => {
        $(
            #[test]
            #[ignore = "needs clients: ./test main"]
            fn $name() {
                crate::agree(klamm_conformance::Tool::$tool, &$without, $script);
            }
        )*
    };
}

mod auto_commit;
mod consumer_protocol;
mod cooperative;
mod deaths;
mod members;
mod pausing;
mod seeking;
mod share_groups;
mod statics;
mod tools;
mod transactional_offsets;
mod transactions;

/// Runs `script` with `tool` against both. The libraries in `without` must say that they can't; no other may.
fn agree(tool: Tool, without: &[Tool], script: fn(&mut Script) -> Supported) {
    let klamm = Server::start_like_oracle(&[]);
    let run = |address: &str| {
        let mut script_run = Script::new(tool, address);
        match script(&mut script_run) {
            Ok(()) => script_run.transcript,
            Err(unsupported) => vec![unsupported],
        }
    };
    let (ours, theirs) = thread::scope(|scope| {
        let theirs =
            env::var("KLAMM_CONFORMANCE_BOOTSTRAP").ok().map(|kafka| scope.spawn(move || run(&kafka)));
        let ours = run(klamm.addr());
        let theirs = theirs.map(|thread| thread.join().expect("the script runs against Apache Kafka"));
        (ours, theirs)
    });
    let can = !ours[0].starts_with(script::UNSUPPORTED);
    assert_eq!(can, !without.contains(&tool), "{tool:?}: {ours:?}");
    println!("{tool:?}:\n  {}", ours.join("\n  "));
    match theirs {
        Some(theirs) => assert_eq!(ours, theirs, "{tool:?}: what Klamm gave, and what Apache Kafka gave"),
        None => println!("  not compared: KLAMM_CONFORMANCE_BOOTSTRAP does not name Apache Kafka"),
    }
}
