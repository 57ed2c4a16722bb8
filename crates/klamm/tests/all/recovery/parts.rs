//! A segment that is stored in parts loses only the topics of a damaged part.

use std::fs;

use klamm_testing::wait_until;

use super::{WorkDir, flip, read, section};

const JOURNAL: &str = "data/shard-0001/journal";

/// Returns a data directory whose first segment has a part for `bulk`, and one for `users`.
fn separated() -> WorkDir {
    let work_dir = WorkDir::new();
    let broker = work_dir.launch("data", &["-c", "log.cleaner.backoff.ms=200"]).ready();
    broker.run(
        "klamm topic create users -c cleanup.policy=compact && seq -f 'BULK-%0995g' 300 | klamm produce bulk -q && \
         printf 'a:old\\na:new\\n' | klamm produce users -q -K : && klamm topic alter users -c max.compaction.lag.ms=1",
    );
    wait_until("the merge", || {
        work_dir.list(JOURNAL, ".part").len() == 2 && !work_dir.path(super::FIRST_FILE).exists()
    });
    work_dir
}

#[test]
fn only_the_records_of_a_lost_part_are_lost() {
    let intact = separated();
    assert_eq!(intact.klamm("storage salvage --data data").unwrap(), "nothing to salvage\n");
    let own_file = |work_dir: &WorkDir| work_dir.list(JOURNAL, ".seg").remove(0);
    let harmless: [&dyn Fn(&WorkDir); 4] = [
        &|work_dir| fs::remove_file(own_file(work_dir)).unwrap(),
        // Damage the table of parts, the directory and the trailer.
        &|work_dir| flip(&own_file(work_dir), |_| 8),
        &|work_dir| flip(&own_file(work_dir), |bytes| bytes.len() - 70),
        &|work_dir| flip(&own_file(work_dir), |bytes| bytes.len() - 1),
    ];
    for damage in harmless {
        let work_dir = intact.copy();
        damage(&work_dir);
        work_dir.check_refused();
        let (report, broker) = (work_dir.salvage(), work_dir.start());
        assert_eq!(section(&report, "Lost"), [""; 0], "{report}");
        assert_eq!(
            (read(&broker, "bulk").lines().count(), read(&broker, "users")),
            (300, "new\n".to_owned())
        );
    }

    let work_dir = intact.copy();
    let largest =
        work_dir.list(JOURNAL, ".part").into_iter().max_by_key(|path| fs::metadata(path).unwrap().len());
    fs::remove_file(largest.unwrap()).unwrap();
    work_dir.check_refused();
    let (report, broker) = (work_dir.salvage(), work_dir.start());
    assert!(
        matches!(section(&report, "Lost")[..], [line] if line.starts_with("bulk-0: offsets 0 to 299")),
        "{report}"
    );
    assert_eq!((read(&broker, "bulk"), read(&broker, "users")), (String::new(), "new\n".to_owned()));
}
