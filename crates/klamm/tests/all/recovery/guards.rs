//! The repair commands reject unsuitable directories, and change nothing without a confirmation.

use std::fs;

use klamm_testing::{command, not_run};

use super::{FIRST_FILE, WorkDir, flip_text, read};
use crate::KLAMM;

const THREE_RECORDS: &str = "for value in value-1 value-2 value-3; do echo $value | klamm produce t -q; done";

fn damaged() -> WorkDir {
    let work_dir = WorkDir::after(THREE_RECORDS);
    flip_text(&work_dir.path(FIRST_FILE), "value-2");
    work_dir
}

/// Asserts that the command fails with this text, and changes nothing in `data`.
fn check_fails(work_dir: &WorkDir, line: &str, expected: &str) {
    let before = work_dir.files("data");
    let error = work_dir.klamm(line).expect_err(line);
    assert!(error.contains(expected), "{line}: {error}");
    assert!(work_dir.files("data") == before, "{line} changes the folder");
}

#[test]
fn a_healthy_folder_is_left_alone() {
    let work_dir = WorkDir::new();
    let broker = work_dir.start();
    broker.run(THREE_RECORDS);
    broker.run("klamm topic fork t copy && klamm topic create gone && klamm topic delete gone");
    assert!(work_dir.klamm("storage salvage --data data --yes").unwrap_err().contains("is in use"));
    drop(broker);
    let before = work_dir.files("data");
    assert_eq!(work_dir.klamm("storage salvage --data data --yes").unwrap(), "nothing to salvage\n");
    assert!(work_dir.files("data") == before);
    check_fails(&work_dir, "cluster recover --data data --yes", "belongs to a single broker");
}

#[test]
#[ignore = "needs script: ./test main"]
fn nothing_changes_without_a_confirmation() {
    let work_dir = damaged();
    check_fails(&work_dir, "storage salvage --data data", "add --yes");
    let before = work_dir.files("data");
    assert!(work_dir.klamm("storage salvage --data data --dry-run").unwrap().contains("t-0: offsets 1 to 1"));
    assert!(work_dir.files("data") == before);

    if command("script").arg("--version").output().is_err() {
        return not_run("script is not installed");
    }
    let on_terminal = |answer: &str| {
        let line = format!("echo {answer} | script -qec '{KLAMM} storage salvage --data data' /dev/null");
        let output = command("sh").args(["-c", &line]).current_dir(work_dir.0.path()).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("Type yes"), "{output:?}");
        output.status.success()
    };
    assert!(!on_terminal("no") && work_dir.files("data") == before);
    assert!(on_terminal("yes"));
    assert_eq!(read(&work_dir.start(), "t"), "value-1\nvalue-3\n");
}

#[test]
fn newer_data_and_other_stores_are_refused() {
    let work_dir = damaged();
    check_fails(
        &work_dir,
        "storage salvage --yes --data data --index file:index",
        "must have its snapshots in it",
    );
    check_fails(&work_dir, "storage salvage --data elsewhere --yes", "has no data of Klamm");
    assert!(!work_dir.path("elsewhere").exists());
    fs::write(work_dir.path("data/format"), "klamm data format 999\n").unwrap();
    check_fails(&work_dir, "storage salvage --data data --yes", "use a newer release");
}

#[test]
fn no_broker_starts_on_an_interrupted_salvage() {
    let work_dir = damaged();
    work_dir.salvage();
    // Simulate a command that was killed before its last rename.
    fs::rename(work_dir.path("data/format"), work_dir.path("data/format.tmp")).unwrap();
    fs::write(work_dir.path("data/salvage.unfinished"), "salvage-1\nkeep 0 format\ninstall 0 format\n")
        .unwrap();
    let error = work_dir.refusal("data", work_dir.launch("data", &[]));
    assert!(error.contains("`klamm storage salvage` was interrupted"), "{error}");
    assert!(work_dir.klamm("storage salvage --data data --yes").unwrap().contains("was interrupted"));
    assert_eq!(read(&work_dir.start(), "t"), "value-1\nvalue-3\n");
}
