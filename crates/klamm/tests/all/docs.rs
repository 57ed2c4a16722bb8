//! The manual is true.

use crate::common::pages::is_true;

#[test]
fn the_command_line() {
    is_true("cli.md");
}

#[test]
fn administration_by_http() {
    is_true("http.md");
}
