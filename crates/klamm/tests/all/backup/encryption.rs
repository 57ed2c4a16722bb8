//! Backups with `--encryption-key-file`.

use std::fs;

use super::{BackupFixture, assert_same, fails, in_memory, json};

const KEY: &str = "5f0c2f8e6b1d4a7c9e3b8d2f6a1c4e7b0d9f3a5c8e2b6d1f4a7c0e9b3d5f8a2c";

/// Writes a key file with these contents, and returns the flag that names it.
fn key_flag(fixture: &BackupFixture, name: &str, contents: impl AsRef<[u8]>) -> String {
    fs::write(fixture.folder.file(name), contents).unwrap();
    format!("--encryption-key-file {}", fixture.folder.file(name).display())
}

#[test]
fn encrypted_backups_hide_contents_and_support_increments_pruning_and_restore() {
    let (fixture, source) = (BackupFixture::new(), in_memory());
    let (archive, key) = (&fixture.archive, key_flag(&fixture, "key", format!("{KEY}\n")));
    source.run("seq -f 'secret-%g' 1000 | klamm produce payroll -q");
    source.run(r#"echo '"string"' | klamm schema register secret-value - --type avro"#);
    let first = json(&source, &format!("klamm backup create {archive} {key}"));
    source.run("echo secret-more | klamm produce payroll -q");
    let second = json(&source, &format!("klamm backup create {archive} {key}"));
    assert!(
        second["copied_bytes"].as_u64().unwrap() * 10 < first["copied_bytes"].as_u64().unwrap(),
        "{second}"
    );
    for path in fixture.files("") {
        let shown = format!("{} {}", path.display(), String::from_utf8_lossy(&fs::read(&path).unwrap()));
        assert!(!shown.contains("secret") && !shown.contains("payroll"), "{}", path.display());
    }

    assert_eq!(json(&source, &format!("klamm backup prune {archive} --keep-last 1 {key}"))["kept"], 1);
    assert_eq!(json(&source, &format!("klamm backup list {archive} {key}"))[0]["id"], second["id"]);
    // PowerShell saves the key as UTF-16 with a byte order mark.
    let utf16 = Vec::from_iter(format!("\u{feff}{KEY}\r\n").encode_utf16().flat_map(u16::to_le_bytes));
    let target = in_memory();
    fixture.restore(&target, &key_flag(&fixture, "utf16", utf16));
    assert_same(&source, &target, "payroll", 1001);

    let part = fixture.files("parts").remove(0);
    let mut bytes = fs::read(&part).unwrap();
    bytes[40] ^= 1;
    fs::write(&part, bytes).unwrap();
    fails(&source, &format!("klamm backup verify {archive} {key}"), &["does not match its checksum"]);
}

#[test]
fn a_missing_or_wrong_key_is_reported_and_changes_nothing() {
    let (fixture, plain, source) = (BackupFixture::new(), BackupFixture::new(), in_memory());
    let (key, other) = (key_flag(&fixture, "key", KEY), key_flag(&fixture, "other", KEY.replace('5', "6")));
    source.run("seq 10 | klamm produce orders -q");
    source.run(&format!("klamm backup create {} {key}", fixture.archive));
    plain.back_up(&source);
    source.run("seq 10 | klamm produce orders -q");
    let before = (fixture.files(""), plain.files(""));
    for command in ["backup create", "backup list", "backup verify", "backup prune --keep-last 1", "restore"]
    {
        fails(&source, &format!("klamm {command} {}", fixture.archive), &["is encrypted; name its key"]);
        fails(&source, &format!("klamm {command} {} {other}", fixture.archive), &["another key"]);
        fails(&source, &format!("klamm {command} {} {key}", plain.archive), &["is not encrypted"]);
    }
    for flag in [
        &key_flag(&fixture, "password", "hunter2"),
        &key_flag(&fixture, "empty", ""),
        "--encryption-key-file /dev/zero",
    ] {
        fails(&source, &format!("klamm backup create {} {flag}", fixture.archive), &["32 random bytes"]);
    }
    assert_eq!((fixture.files(""), plain.files("")), before);
}
