//! Tests of tiered storage: the brokers' own disks, backed by an object store.

use std::{fs, path::Path, thread::sleep, time::Duration};

use klamm_testing::{Process, TempDir, command};

use super::{Broker, KLAMM, LIMIT};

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

fn serve(folder: &TempDir, peer: &str) -> Broker {
    let mut serve = command(KLAMM);
    serve.args(["serve", "--listen", "127.0.0.1:0", "-c", "klamm.log=warn", "--bootstrap-expect", "1"]);
    serve.args(["--store", &format!("tiered+file:{}", folder.file("far").display())]);
    serve.args(["-c", &format!("peer.listen={peer}"), "-c", "klamm.journal.file.bytes=1MiB"]);
    serve.args(["-c", "remote.log.manager.task.interval.ms=200", "--data"]).arg(folder.file("data"));
    let mut process = Process::spawn(&mut serve).expect("it starts");
    let address = process.ready(LIMIT).expect("it is ready");
    Broker { process, address, http: String::new() }
}

#[test]
fn old_records_leave_the_disks_for_the_object_store() {
    const MIB: u64 = 1 << 20;
    let folder = TempDir::new();
    let peer = format!("127.0.0.1:{}", klamm_testing::servers::free_port());
    fs::create_dir(folder.file("far")).expect("it is new");
    let broker = serve(&folder, &peer);
    broker.run("klamm topic create far -c local.retention.bytes=0 && klamm topic create near");
    let fill = "head -c 24000000 /dev/zero | tr '\\0' x | fold -w 999 | nl -w 12 -s ' ' -n rz";
    broker.run(&format!("{fill} | klamm produce far -q"));
    let (near, far) = (folder.file("data"), folder.file("far"));
    let mut waited = Duration::ZERO;
    while bytes_in(&far) < 20 * MIB || bytes_in(&near) > 14 * MIB {
        assert!(waited < LIMIT, "near: {} bytes, far: {} bytes", bytes_in(&near), bytes_in(&far));
        sleep(Duration::from_millis(200));
        waited += Duration::from_millis(200);
    }
    drop(broker.process); // kills the broker
    let broker = serve(&folder, &peer);
    let read = "klamm consume far --from-beginning -e 2> /dev/null | cut -c 1-12 | uniq | wc -l";
    assert_eq!(broker.run(read).trim(), "24025");
    let last = "klamm consume far --from-beginning -e 2> /dev/null | tail -n 1 | cut -c 1-12";
    assert_eq!(broker.run(last).trim(), "000000024025");
}
