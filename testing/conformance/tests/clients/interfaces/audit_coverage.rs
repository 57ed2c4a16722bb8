//! Every API, route and call that changes something has an audit event. Each module has a table that classifies all
//! operations of its interface. An operation without a row fails the test, and so does a change that the test skips.

mod grpc;
mod kafka;
mod private;
mod registry;
mod rest;

use std::collections::BTreeSet;

use klamm_testing::eventually;

use super::Fixture;
use super::secured::{AUDIT_TOPIC, audit_events};

/// The user who makes all changes. `admin` only prepares them.
const USER: &str = "carol";
/// The client's address on Kafka and gRPC connections.
const DIRECT: &str = "127.0.0.1";
/// The client's address in `X-Forwarded-For`.
const FORWARDED: &str = "127.0.0.7";

#[derive(Debug, Clone, Copy)]
enum Class {
    /// The operation changes nothing.
    Read,
    /// The operation is the ordinary work of producers and consumers, which is not audited.
    Traffic,
    /// The operation has an event with this message. The message of a backup's event is followed by its `step`.
    Change(&'static str),
    /// The operation is a change that needs another setup, so another test checks its event.
    Elsewhere,
}

type Table = &'static [(Class, &'static [&'static str])];

/// A broker with the audit topic, on which [`USER`] may do everything.
fn start_empty() -> Fixture {
    let settings = [
        AUDIT_TOPIC,
        "http.trusted.proxies=127.0.0.1",
        "auto.create.topics.enable=true",
        "klamm.delegation.tokens=enabled",
    ];
    let broker = Fixture::secured(&settings);
    broker.acls(USER, "allow", "all:topic all:group all:transactionalid all:cluster");
    broker
}

/// [`start_empty`], with a topic and a group.
fn start() -> Fixture {
    start_empty().with_orders()
}

/// Whether an audit line in `log` has this message, and names [`USER`] at this address.
fn has_line(log: &str, message: &str, address: &str) -> bool {
    let parts = [
        format!("klamm_broker::audit: {message} "),
        format!(" principal=User:{USER}"),
        format!(" address={address}"),
    ];
    log.lines().any(|line| parts.iter().all(|part| line.contains(part.as_str())))
}

/// Follows a broker's audit log while a test performs the changes of a table.
struct Trail<'a> {
    broker: &'a Fixture,
    table: Table,
    address: &'static str,
    /// The length of the log after the previous change.
    log_bytes: usize,
    performed: BTreeSet<String>,
    messages: Vec<&'static str>,
}

impl<'a> Trail<'a> {
    /// `served` lists the interface's operations, each of which must have exactly one row.
    fn new(broker: &'a Fixture, table: Table, served: &[String], address: &'static str) -> Self {
        assert!(!served.is_empty(), "the interface lists no operations");
        for operation in served {
            let rows = table.iter().filter(|row| row.1.contains(&operation.as_str())).count();
            assert_eq!(rows, 1, "{operation} needs one row; if it changes anything, it needs an audit event");
        }
        Self { broker, table, address, log_bytes: 0, performed: BTreeSet::new(), messages: Vec::new() }
    }

    /// Waits for the audit line of the operation that the test has just performed.
    fn expect(&mut self, operation: &str, response: &str) {
        let class = self.table.iter().find(|row| row.1.contains(&operation)).map(|row| row.0);
        let Some(Class::Change(message)) = class else { panic!("{operation} is classified as {class:?}") };
        self.log_bytes = eventually(|| {
            let log = self.broker.server.whole_log();
            if has_line(&log[self.log_bytes..], message, self.address) {
                Ok(log.len())
            } else {
                Err(format!("{operation} has no line \"{message}\"; response: {response}"))
            }
        });
        self.performed.insert(operation.to_owned());
        self.messages.push(message.split_once(" step=").map_or(message, |(message, _)| message));
    }

    /// Waits for the audit lines of operations that one command has performed, in any order.
    fn expect_all(&mut self, operations: &[&str]) {
        let start = self.log_bytes;
        for operation in operations {
            self.log_bytes = start;
            self.expect(operation, "the command succeeded");
        }
    }

    /// Sends `METHOD PATH [BODY]` as [`USER`] behind a proxy, and waits for the audit line of `operation`.
    fn http(&mut self, operation: &str, request: &str) {
        let login = format!("authorization: {}", self.broker.token(USER));
        let proxy = format!("x-forwarded-for: {FORWARDED}");
        let (status, body) = self.broker.http_with(&["host: localhost", &login, &proxy], request);
        assert!(status < 300, "{request}: {status} {body}");
        self.expect(operation, &body);
    }

    /// Asserts that the test performed every change of the table, and that the audit topic has their events too.
    fn finish(self) {
        for (_, operations) in self.table.iter().filter(|row| matches!(row.0, Class::Change(_))) {
            for operation in *operations {
                assert!(self.performed.contains(*operation), "the test does not perform {operation}");
            }
        }
        eventually(|| {
            let mut missing = self.messages.clone();
            for event in audit_events(self.broker) {
                if event["actor"]["user"]["name"] == USER
                    && event["src_endpoint"]["ip"] == self.address
                    && let Some(index) = missing.iter().position(|message| event["message"] == *message)
                {
                    missing.remove(index);
                }
            }
            if missing.is_empty() { Ok(()) } else { Err(format!("the audit topic lacks {missing:?}")) }
        });
    }
}
