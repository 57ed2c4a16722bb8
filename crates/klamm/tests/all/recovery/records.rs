//! For each kind of damage in a partition shard, the report lists exactly the records that can't be read afterwards.

use std::{collections::BTreeMap, fs, path::PathBuf};

use klamm::{
    Env,
    client::{Client, Error, Options, Origin, Producer, ProducerOptions, Record},
};
use klamm_testing::{Broker, wait_until};

use super::{FIRST_FILE, WorkDir, committed, find, flip, flip_text, read, section};

const JOURNAL: &str = "data/shard-0001/journal";
const SNAPSHOTS: &str = "data/shard-0001/snapshots";
const HEAD: &str = "data/shard-0001/head";

/// Nine runs of 300 kB fill two journal files and start a third. Each `tail-N` record is a separate journal entry.
const FILL: &str = "for run in $(seq 9); do seq -f \"$run-%0998g\" 300 | klamm produce t -q; done; \
                    for number in $(seq 5); do echo tail-$number | klamm produce t -q; done; \
                    klamm group reset billing --topic t --to offset 2703 --execute";

/// Returns the records of `t` by offset, without their zero padding.
fn records(broker: &Broker) -> BTreeMap<i64, String> {
    let lines = broker.run("klamm consume t -e -f '%o %s\\n' 2> /dev/null | sed 's/-0*/-/'");
    let all = lines.lines().map(|line| line.split_once(' ').unwrap());
    all.map(|(offset, value)| (offset.parse().unwrap(), value.to_owned())).collect()
}

/// A data directory with two segments, a snapshot and an active file, and the records that it contains.
struct FilledDir {
    work_dir: WorkDir,
    records: BTreeMap<i64, String>,
}

impl FilledDir {
    fn new() -> Self {
        let work_dir = WorkDir::new();
        let broker = work_dir.start();
        broker.run(FILL);
        let records = records(&broker);
        let files = work_dir.list(JOURNAL, ".log");
        assert_eq!((records.len(), files.len()), (2705, 3));
        // A snapshot chunk's name contains its slot. The previous checkpoint's chunks are deleted after the head has moved.
        let active: u64 = files[2].file_stem().unwrap().to_string_lossy().parse().unwrap();
        let is_current = |chunk: &PathBuf| {
            chunk.extension().is_none() && chunk.to_string_lossy().contains(&format!("-{active:016x}-"))
        };
        wait_until("the second checkpoint", || {
            let chunks = work_dir.list(SNAPSHOTS, "");
            work_dir.path(HEAD).exists() && !chunks.is_empty() && chunks.iter().all(is_current)
        });
        drop(broker);
        Self { work_dir, records }
    }

    /// Returns a damaged copy. The closure `damage` receives the copy and its three journal files.
    fn damaged(&self, damage: impl FnOnce(&WorkDir, &[PathBuf])) -> WorkDir {
        let work_dir = self.work_dir.copy();
        damage(&work_dir, &work_dir.list(JOURNAL, ".log"));
        work_dir
    }

    /// Asserts that the broker refuses the directory, and then runs [`Self::check`].
    fn check_refused(&self, work_dir: &WorkDir) -> usize {
        work_dir.check_refused();
        self.check(work_dir)
    }

    /// Salvages a copy, and compares the report with the records that a broker then serves. Returns the number of lost records.
    fn check(&self, work_dir: &WorkDir) -> usize {
        let report = work_dir.salvage();
        let number =
            |line: &str, word: usize| line.split([' ', ',']).nth(word).unwrap().parse::<i64>().unwrap();
        let (mut expected, mut end) = (self.records.clone(), self.records.len() as i64);
        for line in section(&report, "Lost") {
            assert!(line.starts_with("t-0: offsets "), "{report}");
            let lost = number(line, 2)..=number(line, 4);
            expected.retain(|offset, _| !lost.contains(offset));
        }
        for line in section(&report, "May be lost") {
            if line.starts_with("t-0: any records from offset ") {
                end = number(line, 5);
            }
        }
        expected.retain(|offset, _| *offset < end);
        let lost = self.records.len() - expected.len();

        let broker = work_dir.start();
        broker.run("echo new | klamm produce t -q");
        expected.insert(end, "new".to_owned());
        assert!(records(&broker) == expected, "other records are lost than these:\n{report}");
        assert_eq!(committed(&broker, "billing", "t"), end.min(2703), "{report}");
        assert!(!work_dir.log("data").contains("ERROR"), "{}", work_dir.log("data"));
        lost
    }
}

#[test]
fn a_damaged_journal_loses_only_its_damaged_entries() {
    let filled = FilledDir::new();
    let active = filled.damaged(|_, files| flip_text(&files[2], "tail-3"));
    assert_eq!(filled.check_refused(&active), 1);

    let header = filled.damaged(|_, files| flip(&files[2], |_| 10));
    assert_eq!(filled.check_refused(&header), 0);

    // Simulate a crash before the first checkpoint was complete.
    let unsealed = filled.damaged(|work_dir, files| {
        fs::remove_file(work_dir.path(HEAD)).unwrap();
        fs::remove_dir_all(work_dir.path(SNAPSHOTS)).unwrap();
        let bytes = fs::read(&files[1]).unwrap();
        fs::write(&files[1], &bytes[..bytes.len() - 64]).unwrap();
        flip_text(&files[1], "6-0000000000");
    });
    assert!((1..=300).contains(&filled.check_refused(&unsealed)));

    let missing = filled.damaged(|_, files| fs::remove_file(&files[2]).unwrap());
    assert!((5..=1200).contains(&filled.check_refused(&missing)));
}

#[test]
fn a_damaged_head_snapshot_or_index_loses_nothing() {
    let filled = FilledDir::new();
    let all: [fn(&WorkDir, &[PathBuf]); 5] = [
        |work_dir, _| flip(&work_dir.path(HEAD), |_| 20),
        |work_dir, _| flip(&work_dir.list(SNAPSHOTS, "")[0], |_| 20),
        |work_dir, _| fs::remove_file(work_dir.path("data/format")).unwrap(),
        // Damage the segment's trailer, and then the directory that precedes it.
        |_, files| flip(&files[0], |bytes| bytes.len() - 1),
        |_, files| flip(&files[0], |bytes| bytes.len() - 70),
    ];
    for damage in all {
        assert_eq!(filled.check_refused(&filled.damaged(damage)), 0);
    }
}

#[test]
fn a_damaged_or_missing_segment_becomes_a_gap() {
    let filled = FilledDir::new();
    let batch = filled.damaged(|_, files| flip_text(&files[0], "2-0000000000"));
    assert!((1..=300).contains(&filled.check(&batch)));

    let missing = filled.damaged(|_, files| fs::remove_file(&files[1]).unwrap());
    let of_earlier_release = missing.copy();
    assert!((1000..1400).contains(&filled.check_refused(&missing)));

    // A record that can't be read differs from none.
    let record = of_earlier_release.path(JOURNAL).join("deleted-slots.tmp");
    fs::remove_file(&record).unwrap();
    std::os::unix::fs::symlink(&record, &record).unwrap();
    let refusal = of_earlier_release.refusal("data", of_earlier_release.launch("data", &[]));
    assert!(refusal.contains("deleted-slots.tmp"), "{refusal}");

    fs::remove_file(&record).unwrap();
    drop(of_earlier_release.start());
    assert!(of_earlier_release.log("data").contains("`klamm storage salvage`"));
    assert!((1000..1400).contains(&filled.check(&of_earlier_release)));
}

#[test]
fn a_missing_compacted_segment_is_noticed() {
    let work_dir = WorkDir::new();
    let broker = work_dir.launch("data", &["-c", "log.cleaner.backoff.ms=100"]).ready();
    broker
        .run("klamm topic create t -c cleanup.policy=compact -c max.compaction.lag.ms=100 -c segment.ms=100");
    broker.run("for run in $(seq 9); do seq -f \"%0998g:$run\" 300 | klamm produce t -q -K :; done");
    wait_until("the compaction", || {
        read(&broker, "t").lines().count() == 300 && !work_dir.path(FIRST_FILE).exists()
    });
    drop(broker);
    let mut segments = work_dir.list(JOURNAL, ".log");
    segments.pop();
    segments.extend(work_dir.list(JOURNAL, ".seg"));
    segments.iter().for_each(|segment| fs::remove_file(segment).unwrap());
    work_dir.klamm("storage check --data data").unwrap_err();
    work_dir.check_refused();
    assert!(section(&work_dir.salvage(), "Lost")[0].starts_with("t-0: offsets 0 to 2699"));
    assert_eq!(read(&work_dir.start(), "t"), "");
}

#[test]
fn merged_segments_are_salvaged_too() {
    let filled = FilledDir::new();
    // A salvage turns the active file into a merged segment.
    let merged = filled.damaged(|_, files| flip(&files[2], |_| 10));
    merged.salvage();

    let trailer = merged.copy();
    flip(&trailer.list(JOURNAL, ".seg")[0], |bytes| bytes.len() - 1);
    assert_eq!(filled.check_refused(&trailer), 0);

    let snapshot = merged.copy();
    flip(&snapshot.list(SNAPSHOTS, "")[0], |_| 20);
    assert_eq!(filled.check_refused(&snapshot), 0);

    flip_text(&merged.list(JOURNAL, ".seg")[0], "tail-5");
    assert_eq!(filled.check(&merged), 1);
}

/// Aborts one transaction, commits one, and leaves one open.
fn transact(address: &str) -> Result<(), Error> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let client =
            Client::new(Env::os(), Options { bootstrap: vec![address.to_owned()], ..Options::default() });
        let options =
            ProducerOptions { transactional_id: Some("payments".to_owned()), ..ProducerOptions::default() };
        let mut producer = Producer::start(client, options, |_| {}).await?;
        for value in ["is-aborted", "is-committed", "is-open"] {
            producer.send("t", Some(0), &Record::new(value), Origin::default()).await?;
            producer.flush().await?;
            match value {
                "is-aborted" => producer.abort().await?,
                "is-committed" => producer.commit().await?,
                _ => {}
            }
        }
        Ok(())
    })
}

#[test]
fn a_lost_abort_marker_neither_shows_its_records_nor_blocks_readers() {
    let work_dir = WorkDir::new();
    let broker = work_dir.start();
    broker.run("klamm topic create t");
    transact(&broker.address).unwrap();
    drop(broker);
    // Damage the header of the entry after the aborted record.
    flip(&work_dir.path(FIRST_FILE), |bytes| {
        let record = find(bytes, "is-aborted");
        record + find(&bytes[record..], "KLJE") + 20
    });
    work_dir.check_refused();
    let report = work_dir.salvage();
    let lost = [
        "t-0: offsets 1 to 1",
        "t-0: the transaction of payments from offset 0 on is aborted, because no commit of it is recorded",
        "t-0: the transaction of payments from offset 4 on is aborted, because no commit of it is recorded",
    ];
    assert_eq!(section(&report, "Lost"), lost);

    let broker = work_dir.start();
    broker.run("echo plain | klamm produce t -q");
    assert_eq!(read(&broker, "t"), "is-committed\nplain\n");
    transact(&broker.address).unwrap();
    assert_eq!(broker.run("klamm consume t -c 3 2> /dev/null"), "is-committed\nplain\nis-committed\n");
}

#[test]
fn damage_after_a_clean_stop_is_no_torn_write() {
    let (work_dir, last) = (WorkDir::new(), "tail-5");
    let broker = work_dir.start();
    broker.run("for number in $(seq 5); do echo tail-$number | klamm produce t -q; done");
    let records = records(&broker);
    broker.stop();
    let cut = |file: &PathBuf, text: &str| {
        let bytes = fs::read(file).unwrap();
        fs::write(file, &bytes[..find(&bytes, text)]).unwrap();
    };
    let damages: [&dyn Fn(&PathBuf); 3] =
        [&|file| flip_text(file, last), &|file| cut(file, last), &|file| cut(file, "tail-2")];
    let filled = FilledDir { work_dir, records };
    for damage in damages {
        let damaged = filled.damaged(|_, files| damage(&files[0]));
        damaged.check_refused();
        assert!(damaged.salvage().contains("t-0"));
        damaged.start().run("echo new | klamm produce t -q");
    }
}
