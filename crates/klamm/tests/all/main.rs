//! Tests of the binary and the library with their default features.
#![allow(clippy::disallowed_methods, reason = "tests start processes, make folders and wait")]

mod backup;
mod cargo_run;
mod cli;
mod client;
#[path = "../common/mod.rs"]
mod common;
mod docs;
mod embedded;
mod embedding_example;
mod facade;
mod group_metrics;
mod group_rest;
mod healing;
mod help;
mod incidents;
mod limits;
mod log;
mod members;
mod production;
mod recovery;
mod registry;
mod revocation;
mod schema_validation;
mod shards;
mod share_storage;
mod signals;
mod stores;
mod streams_cli;
mod streams_member;
mod upgrading;
mod wire;

const KLAMM: &str = env!("CARGO_BIN_EXE_klamm");
