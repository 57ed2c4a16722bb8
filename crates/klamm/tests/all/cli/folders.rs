//! The data directories on which a broker starts or refuses to start. Restoring the missing files repairs a refused directory.

use std::{fs, time::Instant};

use klamm_testing::{Process, TempDir, servers::free_port};

use super::{LIMIT, klamm, run};

/// A working directory, and the flags that name data directories in it.
struct WorkDir(TempDir, String);

impl WorkDir {
    fn new(flags: &str) -> Self {
        Self(TempDir::new(), flags.to_owned())
    }

    /// Creates a working directory in which a broker has stored one record.
    fn used(flags: &str) -> Self {
        let work_dir = Self::new(flags);
        work_dir.serve("produce t").unwrap();
        work_dir
    }

    /// Starts a broker, runs a command, and kills the broker. Returns the command's output, or the broker's log if it did not start.
    fn serve(&self, line: &str) -> Result<String, String> {
        let mut serve = klamm();
        serve
            .current_dir(self.0.path())
            .args(["--listen", "127.0.0.1:0", "--http", ""])
            .args(self.1.split(' '));
        let mut broker =
            Process::spawn(serve.stderr(fs::File::create(self.0.file("stderr")).unwrap())).unwrap();
        let address = broker.ready(LIMIT).map_err(|_| self.log())?;
        let (out, err, succeeded) = run(klamm().args(line.split(' ')).args(["-b", &address]), b"kept");
        assert!(succeeded, "{line}: {err}");
        Ok(out)
    }

    fn log(&self) -> String {
        fs::read_to_string(self.0.file("stderr")).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.0.file(name).parent().unwrap()).unwrap();
        fs::write(self.0.file(name), text).unwrap();
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.0.file(from), self.0.file(to)).unwrap();
    }

    /// Asserts twice that the broker refuses to start. A supervisor restarts it, so the refusal must persist.
    fn check_refused(&self, expected: &str) {
        for _ in 0..2 {
            let log = self.serve("topic list").expect_err(expected);
            assert!(
                log.lines().any(|line| line.starts_with("klamm: ") && line.contains(expected)),
                "{expected}: {log}"
            );
        }
    }

    fn check_each_is_required(&self, parts: &[&str]) {
        for part in parts {
            self.rename(part, "away");
            self.check_refused(part);
            let _ = fs::remove_dir_all(self.0.file(part));
            self.rename("away", part);
        }
        assert_eq!(self.serve("consume t -e").unwrap(), "kept\n");
    }
}

#[test]
fn foreign_folders_are_refused_untouched() {
    for (flags, name, program) in [
        ("--data theirs", "meta.properties", "Apache Kafka"),
        ("--data ours --index file:theirs", "recovery-point-offset-checkpoint", "Apache Kafka"),
        ("--meta file:ours --log file:theirs", "PG_VERSION", "PostgreSQL"),
    ] {
        let work_dir = WorkDir::new(flags);
        work_dir.write(&format!("theirs/{name}"), "");
        work_dir.check_refused(program);
        assert_eq!(fs::read_dir(work_dir.0.file("theirs")).unwrap().count(), 1);
    }
}

#[test]
fn folder_shared_with_kafka_opens_until_shards_are_renamed() {
    let work_dir = WorkDir::used("--data d");
    work_dir.write("d/meta.properties", "");
    assert_eq!(work_dir.serve("consume t -e").unwrap(), "kept\n");
    assert!(work_dir.log().contains("also another program's"));
    for shard in [0, 1, 3] {
        work_dir.rename(&format!("d/shard-000{shard}"), &format!("d/shard-{shard}.0123abcd-stray"));
    }
    work_dir.check_refused("that Apache Kafka renamed");
}

#[test]
fn missing_shards_are_refused() {
    WorkDir::used("--data d").check_each_is_required(&[
        "d/shard-0000",
        "d/shard-0001",
        "d/shard-0003",
        "d/shard-0001/journal",
    ]);
}

#[test]
fn a_folder_that_lost_all_its_shards_is_refused() {
    let work_dir = WorkDir::used("--data d");
    for entry in fs::read_dir(work_dir.0.file("d")).unwrap().map(Result::unwrap) {
        if entry.file_name().to_string_lossy().starts_with("shard-") {
            fs::remove_dir_all(entry.path()).unwrap();
        }
    }
    work_dir.check_refused("was used before and has no shards");
    fs::remove_file(work_dir.0.file("d/format")).unwrap();
    work_dir.serve("produce t").unwrap();
}

#[test]
fn missing_one_of_two_folders_is_refused() {
    WorkDir::used("--meta file:first --log file:second").check_each_is_required(&["first", "second"]);
}

#[test]
fn missing_parts_of_replicas_are_refused() {
    let work_dir =
        WorkDir::used(&format!("--data d --bootstrap-expect 1 -c peer.listen=127.0.0.1:{}", free_port()));
    work_dir.check_each_is_required(&[
        "d/replicas/log",
        "d/replicas/log/journal",
        "d/replicas/identity",
        "d/replicas/values",
    ]);
}

#[test]
fn interrupted_first_starts_are_repeated() {
    for left in ["d/lost+found/1", "d/klamm.toml", "d/shard-0000/journal/spare.tmp"] {
        let work_dir = WorkDir::new("--data d");
        work_dir.write("d/format", "klamm data format 2\n");
        work_dir.write("d/first-start", "");
        work_dir.write(left, "");
        work_dir.serve("produce t").unwrap();
    }
}

#[test]
fn configuration_may_gain_shards() {
    let mut work_dir = WorkDir::used("--meta file:d --log memory:");
    work_dir.1 = "--meta file:d --log file:records".to_owned();
    // A file at the new shard's path makes the startup fail after the metadata has recorded the shard.
    work_dir.write("records/format", "klamm data format 2\n");
    work_dir.write("records/shard-0003", "");
    work_dir.check_refused("records/shard-0003");
    fs::remove_file(work_dir.0.file("records/shard-0003")).unwrap();
    work_dir.serve("produce on-disk").unwrap();
}

#[test]
fn missing_segment_is_reported() {
    let work_dir = WorkDir::new("--data d -c klamm.journal.file.bytes=1MiB");
    work_dir.write("lines", &format!("{}\n", "x".repeat(999)).repeat(2500));
    let started_at = Instant::now();
    // The first file becomes a segment once a checkpoint has moved the head past it.
    while !work_dir.0.file("d/shard-0001/head").exists() {
        assert!(started_at.elapsed() < LIMIT, "no checkpoint");
        work_dir.serve(&format!("produce t {}", work_dir.0.file("lines").display())).unwrap();
    }
    work_dir.serve("topic list").unwrap();
    assert!(!work_dir.log().contains("a segment is missing") && !work_dir.log().contains("ignoring a file"));
    work_dir.rename("d/shard-0001/journal/00000000000000000000.log", "away");
    work_dir.serve("topic list").unwrap_err();
    assert!(work_dir.log().contains("a segment is missing"), "{}", work_dir.log());
    work_dir.rename("away", "d/shard-0001/journal/00000000000000000000.log");
    work_dir.serve("topic list").unwrap();
}
