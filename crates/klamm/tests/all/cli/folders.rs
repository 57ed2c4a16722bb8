//! Which data folders a broker starts on. One that it refuses can be repaired by putting back what is missing.

use std::{fs, time::Instant};

use klamm_testing::{Process, TempDir, servers::free_port};

use super::{LIMIT, klamm, run};

/// A working directory, and the flags that name data folders in it.
struct Site(TempDir, String);

impl Site {
    fn new(flags: &str) -> Self {
        Self(TempDir::new(), flags.to_owned())
    }

    /// With a record.
    fn used(flags: &str) -> Self {
        let site = Self::new(flags);
        site.serve("produce t").unwrap();
        site
    }

    /// Starts a broker, runs a command, and kills the broker: the command's output, or why there was no broker.
    fn serve(&self, line: &str) -> Result<String, String> {
        let mut serve = klamm();
        serve
            .current_dir(self.0.path())
            .args(["--listen", "127.0.0.1:0", "--http", ""])
            .args(self.1.split(' '));
        let mut broker =
            Process::spawn(serve.stderr(fs::File::create(self.0.file("stderr")).unwrap())).unwrap();
        let address = broker.ready(LIMIT).map_err(|_| self.log())?;
        let (out, err, good) = run(klamm().args(line.split(' ')).args(["-b", &address]), b"kept");
        assert!(good, "{line}: {err}");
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

    /// A supervisor starts the broker again, so the refusal must last.
    fn check_refused(&self, expected: &str) {
        for _ in 0..2 {
            let log = self.serve("topic list").expect_err(expected);
            assert!(
                log.lines().any(|line| line.starts_with("klamm: ") && line.contains(expected)),
                "{expected}: {log}"
            );
        }
    }

    fn check_needs(&self, parts: &[&str]) {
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
        let site = Site::new(flags);
        site.write(&format!("theirs/{name}"), "");
        site.check_refused(program);
        assert_eq!(fs::read_dir(site.0.file("theirs")).unwrap().count(), 1);
    }
}

#[test]
fn folder_shared_with_kafka_opens_until_shards_are_renamed() {
    let site = Site::used("--data d");
    site.write("d/meta.properties", "");
    assert_eq!(site.serve("consume t -e").unwrap(), "kept\n");
    assert!(site.log().contains("also another program's"));
    for shard in [0, 1, 3] {
        site.rename(&format!("d/shard-000{shard}"), &format!("d/shard-{shard}.0123abcd-stray"));
    }
    site.check_refused("that Apache Kafka renamed");
}

#[test]
fn missing_shards_are_refused() {
    Site::used("--data d").check_needs(&[
        "d/shard-0000",
        "d/shard-0001",
        "d/shard-0003",
        "d/shard-0001/journal",
    ]);
}

#[test]
fn a_folder_that_lost_all_its_shards_is_refused() {
    let site = Site::used("--data d");
    for entry in fs::read_dir(site.0.file("d")).unwrap().map(Result::unwrap) {
        if entry.file_name().to_string_lossy().starts_with("shard-") {
            fs::remove_dir_all(entry.path()).unwrap();
        }
    }
    site.check_refused("was used before and has no shards");
    fs::remove_file(site.0.file("d/format")).unwrap();
    site.serve("produce t").unwrap();
}

#[test]
fn missing_one_of_two_folders_is_refused() {
    Site::used("--meta file:first --log file:second").check_needs(&["first", "second"]);
}

#[test]
fn missing_parts_of_replicas_are_refused() {
    let site = Site::used(&format!("--data d --bootstrap-expect 1 -c peer.listen=127.0.0.1:{}", free_port()));
    site.check_needs(&[
        "d/replicas/log",
        "d/replicas/log/journal",
        "d/replicas/identity",
        "d/replicas/values",
    ]);
}

#[test]
fn interrupted_first_starts_are_repeated() {
    for left in ["d/lost+found/1", "d/klamm.toml", "d/shard-0000/journal/spare.tmp"] {
        let site = Site::new("--data d");
        site.write("d/format", "klamm data format 2\n");
        site.write("d/first-start", "");
        site.write(left, "");
        site.serve("produce t").unwrap();
    }
}

#[test]
fn configuration_may_gain_shards() {
    let mut site = Site::used("--meta file:d --log memory:");
    site.1 = "--meta file:d --log file:records".to_owned();
    // A file in the new shard's place ends the start after the metadata has named the shard.
    site.write("records/format", "klamm data format 2\n");
    site.write("records/shard-0003", "");
    site.check_refused("records/shard-0003");
    fs::remove_file(site.0.file("records/shard-0003")).unwrap();
    site.serve("produce on-disk").unwrap();
}

#[test]
fn missing_segment_is_reported() {
    let site = Site::new("--data d -c klamm.journal.file.bytes=1MiB");
    site.write("lines", &format!("{}\n", "x".repeat(999)).repeat(2500));
    let began = Instant::now();
    // The first file is a segment once a checkpoint has moved the head past it.
    while !site.0.file("d/shard-0001/head").exists() {
        assert!(began.elapsed() < LIMIT, "no checkpoint");
        site.serve(&format!("produce t {}", site.0.file("lines").display())).unwrap();
    }
    site.serve("topic list").unwrap();
    assert!(!site.log().contains("a segment is missing"));
    site.rename("d/shard-0001/journal/00000000000000000000.log", "away");
    site.serve("topic list").unwrap();
    assert!(site.log().contains("a segment is missing"), "{}", site.log());
}
