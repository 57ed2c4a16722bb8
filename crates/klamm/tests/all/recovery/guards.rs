//! What the commands refuse, and that nothing changes without a confirmation.

use std::{fs, net::TcpListener};

use klamm_testing::{command, not_run};

use super::{FIRST_FILE, Site, flip_text, read};
use crate::KLAMM;

const THREE_RECORDS: &str = "for value in value-1 value-2 value-3; do echo $value | klamm produce t -q; done";

fn damaged() -> Site {
    let site = Site::after(THREE_RECORDS);
    flip_text(&site.path(FIRST_FILE), "value-2");
    site
}

/// The command fails with this text, and changes nothing in `data`.
fn check_fails(site: &Site, line: &str, expected: &str) {
    let before = site.files("data");
    let error = site.klamm(line).expect_err(line);
    assert!(error.contains(expected), "{line}: {error}");
    assert!(site.files("data") == before, "{line} changes the folder");
}

#[test]
fn a_healthy_folder_is_left_alone() {
    let site = Site::new();
    let broker = site.start();
    broker.run(THREE_RECORDS);
    broker.run("klamm topic fork t copy && klamm topic create gone && klamm topic delete gone");
    assert!(site.klamm("storage salvage --data data --yes").unwrap_err().contains("is in use"));
    drop(broker);
    let before = site.files("data");
    assert_eq!(site.klamm("storage salvage --data data --yes").unwrap(), "nothing to salvage\n");
    assert!(site.files("data") == before);
    check_fails(&site, "cluster recover --data data --yes", "belongs to a single broker");
}

#[test]
fn nothing_changes_without_a_confirmation() {
    let site = damaged();
    check_fails(&site, "storage salvage --data data", "add --yes");
    let before = site.files("data");
    assert!(site.klamm("storage salvage --data data --dry-run").unwrap().contains("t-0: offsets 1 to 1"));
    assert!(site.files("data") == before);

    if command("script").arg("--version").output().is_err() {
        return not_run("script is not installed");
    }
    let on_terminal = |answer: &str| {
        let line = format!("echo {answer} | script -qec '{KLAMM} storage salvage --data data' /dev/null");
        let output = command("sh").args(["-c", &line]).current_dir(site.0.path()).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("Type yes"), "{output:?}");
        output.status.success()
    };
    assert!(!on_terminal("no") && site.files("data") == before);
    assert!(on_terminal("yes"));
    assert_eq!(read(&site.start(), "t"), "value-1\nvalue-3\n");
}

#[test]
fn newer_data_and_other_stores_are_refused() {
    let site = damaged();
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let line =
        format!("storage salvage --yes --meta file:data --log redis://{}", server.local_addr().unwrap());
    check_fails(&site, &line, "only folders can");
    check_fails(&site, "storage salvage --data elsewhere --yes", "has no data of Klamm");
    assert!(!site.path("elsewhere").exists());
    fs::write(site.path("data/format"), "klamm data format 999\n").unwrap();
    check_fails(&site, "storage salvage --data data --yes", "use a newer release");
}

#[test]
fn no_broker_starts_on_an_interrupted_salvage() {
    let site = damaged();
    site.salvage();
    // As if the command was killed before its last rename.
    fs::rename(site.path("data/format"), site.path("data/format.tmp")).unwrap();
    fs::write(site.path("data/salvage.unfinished"), "salvage-1\nkeep 0 format\ninstall 0 format\n").unwrap();
    let error = site.refusal("data", site.launch("data", &[]));
    assert!(error.contains("`klamm storage salvage` was interrupted"), "{error}");
    assert!(site.klamm("storage salvage --data data --yes").unwrap().contains("was interrupted"));
    assert_eq!(read(&site.start(), "t"), "value-1\nvalue-3\n");
}
