//! Tests of the features that are not built by default. `./test sql` runs them.
// This is a `cfg` because, with `required-features` in the manifest, Cargo would reject `--test '*'` in the default build.
#![cfg(all(feature = "onnx", feature = "slatedb", feature = "tikv", feature = "traces"))]
#![allow(clippy::disallowed_methods, reason = "tests start processes, make folders and wait")]

mod backup;
#[path = "../common/mod.rs"]
mod common;
#[path = "../all/help.rs"]
mod help;
mod sql;
mod stores;
mod traces;

#[test]
fn console_examples_in_the_sql_docs_match() {
    common::pages::check_page("use/sql.md");
}
