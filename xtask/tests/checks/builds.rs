//! Checks which crates and features each build includes.

use std::{collections::BTreeSet, process::Command};

/// Each library of a selection, with its features.
fn libraries(selection: &str) -> BTreeSet<String> {
    let mut tree = Command::new(env!("CARGO"));
    tree.current_dir(xtask::root()).args(["tree", "--prefix", "none", "--format", "{p} {f}"]);
    let output = tree.args(selection.split_whitespace()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8(output.stdout).unwrap();
    lines.lines().filter(|line| !line.is_empty()).map(|line| line.replace(" (*)", "")).collect()
}

fn has(libraries: &BTreeSet<String>, name: &str) -> bool {
    libraries.iter().any(|library| library.split(' ').next() == Some(name))
}

/// The arguments that a function of `testing/runner/cargo.sh` prints.
fn selection(function: &str) -> String {
    let script = format!("source testing/runner/cargo.sh && {function}");
    let output = Command::new("bash").current_dir(xtask::root()).args(["-c", &script]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn default_tests_build_no_library_of_an_optional_feature() {
    let [default, full] = ["default_selection", "full_selection"].map(|name| libraries(&selection(name)));
    for library in
        ["arrow", "datafusion", "opentelemetry", "rustyline", "slatedb", "sqlparser", "tikv-client"]
    {
        assert!(has(&full, library) && !has(&default, library), "{library}");
    }
}

#[test]
fn default_tests_reuse_the_build_of_cargo_run() {
    let (run, tested) = (libraries("--edges normal,build"), libraries(&selection("default_selection")));
    let rebuilt = Vec::from_iter(run.difference(&tested));
    assert!(
        rebuilt.is_empty(),
        "the tests add features to {rebuilt:#?}; add those to testing/features/Cargo.toml"
    );
    assert!(!tested.iter().any(|library| library.rsplit(' ').next().unwrap().contains("planted")));
}

#[test]
fn the_embedded_broker_needs_no_command_line() {
    let [binary, embedded] =
        ["klamm", "klamm-node"].map(|package| libraries(&format!("--package {package} --edges normal")));
    for library in ["clap", "rcgen", "tikv-jemallocator"] {
        assert!(has(&binary, library) && !has(&embedded, library), "{library}");
    }
}
