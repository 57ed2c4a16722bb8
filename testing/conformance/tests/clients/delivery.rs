//! The program of `docs/concepts/delivery.md`, killed between its two steps in each of its three ways.

use std::collections::BTreeMap;

use klamm_conformance::{Broker, Tool};

const ORDERS: usize = 300;

/// How many invoices each order has, after the program died once and was started again.
fn invoices(mode: &str) -> BTreeMap<String, usize> {
    let broker = Broker::start_with(&["-c", "group.initial.rebalance.delay.ms=0"]);
    let orders: String = (0..ORDERS).map(|order| format!("{order}\n")).collect();
    Tool::Kcat.run(&["-b", broker.addr(), "-P", "-t", "orders", "-p", "0"], orders.into_bytes());
    let died =
        Tool::Delivery.command().args([mode, broker.addr()]).env("DIE", "1").status().expect("it starts");
    assert_eq!(died.code(), Some(9), "{mode}: it dies between its steps");
    Tool::Delivery.run(&[mode, broker.addr()], vec![]);
    let read =
        Tool::Kcat.run(&["-b", broker.addr(), "-C", "-t", "invoices", "-e", "-q", "-f", "%s\n"], vec![]);
    let mut invoices = BTreeMap::new();
    for line in String::from_utf8(read).expect("text").lines() {
        let order = line.strip_prefix("invoice for ").expect("an invoice");
        *invoices.entry(order.to_owned()).or_default() += 1;
    }
    invoices
}

#[test]
#[ignore = "needs clients: ./test main"]
fn at_most_once() {
    let invoices = invoices("at-most-once");
    assert!(invoices.values().all(|count| *count == 1), "{invoices:?}");
    assert!((1..ORDERS).contains(&invoices.len()), "some are lost: {}", invoices.len());
}

#[test]
#[ignore = "needs clients: ./test main"]
fn at_least_once() {
    let invoices = invoices("at-least-once");
    assert_eq!(invoices.len(), ORDERS);
    assert!(invoices.values().any(|count| *count == 2), "some come twice");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn exactly_once() {
    let invoices = invoices("exactly-once");
    assert_eq!(invoices.len(), ORDERS);
    assert!(invoices.values().all(|count| *count == 1), "{invoices:?}");
}
