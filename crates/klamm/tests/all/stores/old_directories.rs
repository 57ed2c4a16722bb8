//! An old copy of a data directory is refused beside the current state of another store.

use std::fs;

use klamm_testing::{TempDir, command, servers::free_port};

use super::accidents::{refusal, run, start_s3};
use crate::common::stores::{consume_numbers_from, start_over, start_over_with};

fn copy(folder: &TempDir, name: &str) {
    assert!(command("cp").current_dir(folder.path()).args(["-r", name, "old"]).status().unwrap().success());
}

fn restore(folder: &TempDir, name: &str) {
    fs::remove_dir_all(folder.file(name)).unwrap();
    fs::rename(folder.file("old"), folder.file(name)).unwrap();
}

/// Restores the directory `old`, and expects this many records after a salvage.
fn check_old_directory(remote_meta: Option<String>, old: &str, kept: u32) {
    let folder = TempDir::new();
    let meta = remote_meta.unwrap_or_else(|| format!("file:{}", folder.file("meta").display()));
    let stores = [meta.clone(), format!("file:{}", folder.file("log").display()), meta];
    let broker = start_over(&stores).unwrap();
    broker.run("echo 1 | klamm produce numbers -q");
    broker.process.freeze().unwrap();
    copy(&folder, old);
    broker.process.signal(klamm_testing::Signal::CONT).unwrap();
    broker.run("echo 2 | klamm produce numbers -q; klamm topic alter numbers -c retention.ms=-1");
    broker.stop();
    restore(&folder, old);
    run("storage check", &stores).unwrap_err();
    assert!(refusal(&stores).contains("klamm storage"));
    let report = run("storage salvage --yes", &stores).unwrap();
    assert!(old == "meta" || report.contains("numbers-0: any records from offset 1"), "{report}");
    assert_eq!(consume_numbers_from(&start_over(&stores).unwrap(), "numbers"), Vec::from_iter(1..=kept));
}

#[test]
fn old_directory_beside_another_needs_a_salvage() {
    check_old_directory(None, "meta", 2);
    check_old_directory(None, "log", 1);
}

#[test]
#[ignore = "needs an object store: ./test main"]
fn old_directory_beside_a_bucket_needs_a_salvage() {
    let Some(server) = start_s3() else { return };
    check_old_directory(Some(server.url()), "log", 1);
}

#[test]
fn old_disk_is_refused_beside_its_tier() {
    let folder = TempDir::new();
    let stores = [
        "replicated:".to_owned(),
        format!("tiered+file:{}", folder.file("tier").display()),
        "replicated:".to_owned(),
    ];
    let flags = format!(
        "--data {} --bootstrap-expect 1 -c peer.listen=127.0.0.1:{}",
        folder.file("disk").display(),
        free_port()
    );
    fs::create_dir(folder.file("tier")).unwrap();
    let start = || start_over_with(&stores, &Vec::from_iter(flags.split(' '))).unwrap();
    start().stop();
    copy(&folder, "disk");
    start().stop();
    restore(&folder, "disk");
    let refused = run(&format!("serve --listen 127.0.0.1:0 --http= {flags}"), &stores).unwrap_err();
    assert!(refused.contains("disks are old copies"), "{refused}");
    fs::remove_dir_all(folder.file("tier/blob/ends")).unwrap();
    start();
}

#[test]
fn unreadable_marks_stop_the_start() {
    let folder = TempDir::new();
    let stores = ["meta", "log", "meta"].map(|name| format!("file:{}", folder.file(name).display()));
    start_over(&stores).unwrap().stop();
    // Not even root can read a link to itself.
    let path = folder.file("log/journal-ends");
    fs::remove_file(&path).unwrap();
    std::os::unix::fs::symlink(&path, &path).unwrap();
    assert!(run("storage check", &stores).unwrap_err().contains("journal-ends"));
    assert!(refusal(&stores).contains("journal-ends"));
}
