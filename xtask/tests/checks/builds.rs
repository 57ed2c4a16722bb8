//! What gets built for whom.

use std::{collections::BTreeSet, process::Command};

/// Each library of a selection, with its features.
fn libraries(selection: &str) -> BTreeSet<String> {
    let mut tree = Command::new(env!("CARGO"));
    tree.current_dir(xtask::root()).args(["tree", "--prefix", "none", "--format", "{p} {f}"]);
    let output = tree.args(selection.split(' ')).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8(output.stdout).unwrap();
    lines.lines().filter(|line| !line.starts_with("klamm")).map(|line| line.replace(" (*)", "")).collect()
}

fn name(library: &str) -> &str {
    library.split(' ').next().unwrap()
}

#[test]
fn both_binaries_of_the_test_script_share_their_libraries() {
    let script = include_str!("../../../test");
    let [default, full] = ["default_features=", "all_features="].map(|variable| {
        let features = script.lines().find_map(|line| line.strip_prefix(variable)).unwrap();
        libraries(&format!("--workspace --features {features}"))
    });
    assert!(default.len() > 500);
    let twice: Vec<_> = default.difference(&full).collect();
    assert!(
        twice.is_empty(),
        "built twice: {twice:?}; add what changes their features to xtask's dev-dependencies"
    );
}

#[test]
fn the_embedded_broker_needs_no_command_line() {
    let has = |package: &str, wanted: &str| {
        libraries(&format!("--package {package} --edges normal"))
            .iter()
            .any(|library| name(library) == wanted)
    };
    for library in ["clap", "rcgen", "tikv-jemallocator"] {
        assert!(has("klamm", library) && !has("klamm-node", library), "{library}");
    }
}
