//! Tests of the features that are not built by default. `./test sql` runs them.
// With `required-features` in the manifest instead, Cargo would refuse the `--test '*'` of the default build.
#![cfg(all(feature = "onnx", feature = "slatedb", feature = "tikv", feature = "traces"))]
#![allow(clippy::disallowed_methods, reason = "tests start processes, make folders and wait")]

mod backup;
#[path = "../common/mod.rs"]
mod common;
#[path = "../../../../testing/interfaces/programs/sql/mod.rs"]
mod frozen;
#[path = "../all/help.rs"]
mod help;
mod sql;
mod stores;
mod traces;

#[test]
fn the_page_about_sql_is_true() {
    common::pages::is_true("use/sql.md");
}
