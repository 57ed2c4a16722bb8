//! Tests of tiered storage: the brokers' own disks, backed by an object store.

use std::{fs, path::Path};

use klamm_testing::{Broker, TempDir, eventually, free_address};

use crate::common::serve;

/// Returns the total size in bytes of all files below `folder`.
fn bytes_in(folder: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_in(&entry.path()),
        Ok(found) => found.len(),
        Err(_) => 0,
    };
    entries.flatten().map(size).sum()
}

fn start(folder: &TempDir, peer: &str) -> Broker {
    serve()
        .args([
            "--bootstrap-expect",
            "1",
            "--store",
            &format!("tiered+file:{}", folder.file("far").display()),
        ])
        .set(["klamm.log=warn", &format!("peer.listen={peer}"), "klamm.journal.file.bytes=1MiB"])
        .set(["remote.log.manager.task.interval.ms=200"])
        .data(folder.file("data"))
        .start()
}

#[test]
fn old_records_leave_the_disks_for_the_object_store() {
    const MIB: u64 = 1 << 20;
    let folder = TempDir::new();
    let peer = free_address();
    fs::create_dir(folder.file("far")).expect("it is new");
    let broker = start(&folder, &peer);
    broker.run("klamm topic create far -c local.retention.bytes=0 && klamm topic create near");
    let fill = "head -c 24000000 /dev/zero | tr '\\0' x | fold -w 999 | nl -w 12 -s ' ' -n rz";
    broker.run(&format!("{fill} | klamm produce far -q"));
    let (near, far) = (folder.file("data"), folder.file("far"));
    eventually(|| {
        let (near, far) = (bytes_in(&near), bytes_in(&far));
        let is_moved = far >= 20 * MIB && near <= 14 * MIB;
        if is_moved { Ok(()) } else { Err(format!("near: {near} bytes, far: {far} bytes")) }
    });
    drop(broker.process); // kills the broker
    let broker = start(&folder, &peer);
    let read = "klamm consume far --from-beginning -e 2> /dev/null | cut -c 1-12 | uniq | wc -l";
    assert_eq!(broker.run(read).trim(), "24025");
    let last = "klamm consume far --from-beginning -e 2> /dev/null | tail -n 1 | cut -c 1-12";
    assert_eq!(broker.run(last).trim(), "000000024025");
}
