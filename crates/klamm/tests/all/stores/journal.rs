//! A journal store in front of an object store: its adoption, outages of the bucket, and a database that is wrong or has lost writes.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use klamm_testing::{Broker, eventually, not_run, servers::Server, wait_until};

use super::accidents::{RECORDS, check_all_records, entries, fill, prefix, run, start_s3};
use crate::common::stores::{consume_numbers_from, start_over, start_over_with};

const SERVE: &str = "serve --listen 127.0.0.1:0 --http=";

struct Stores {
    s3: Server,
    database: Server,
    bucket: [String; 3],
}

impl Stores {
    fn new(database: Result<Server, String>) -> Option<Self> {
        let (s3, database) = (start_s3()?, database.inspect_err(|reason| not_run(reason)).ok()?);
        Some(Self { bucket: [(); 3].map(|()| prefix(&s3, "one")), s3, database })
    }

    fn start(&self, more: &[&str]) -> Broker {
        start_over_with(&self.bucket, &[&["--journal", &self.database.url()], more].concat()).unwrap()
    }

    /// Starts two brokers, each of which leads two partitions of the topic `both`.
    fn start_two(&self) -> (Broker, Broker) {
        let (first, second) = (self.start(&[]), self.start(&[]));
        first.run("klamm topic create both --partitions 4");
        wait_until("the leaders are balanced", || {
            first.run("klamm topic describe both -o json | grep -cE '\"leader\": ?1,' || true") == "2\n"
        });
        (first, second)
    }

    fn run(&self, line: &str) -> Result<String, String> {
        run(&format!("{line} --journal {}", self.database.url()), &self.bucket)
    }

    fn folder(&self, name: &str) -> PathBuf {
        self.s3.bucket_folder().join("one").join(name)
    }

    /// Returns the bucket's objects, except the end marks.
    fn objects(&self) -> BTreeSet<PathBuf> {
        fn files(path: &Path) -> Vec<PathBuf> {
            let is_object = path.is_file() || path.join("xl.meta").exists();
            if is_object {
                vec![path.to_owned()]
            } else {
                entries(path).iter().flat_map(|path| files(path)).collect()
            }
        }
        files(&self.folder(""))
            .into_iter()
            .filter(|path| !path.starts_with(self.folder("blob/ends")))
            .collect()
    }

    fn moved_journals(&self) -> usize {
        let count = "SELECT count(DISTINCT shard) FROM klamm.journal WHERE key_epoch >= 1000000";
        self.database.sql(count).unwrap().trim().parse().unwrap()
    }

    /// Returns the error with which a broker ends, and checks that it has deleted nothing.
    fn refusal(&self) -> String {
        let (before, output) = (self.objects(), self.run(SERVE).expect_err("it is refused"));
        assert!(self.objects().is_superset(&before), "objects were deleted: {output}");
        output
    }

    /// Writes records, of which 3,000 reach the bucket.
    fn fill(&self) -> Broker {
        let broker = self.start(&[]);
        for first in (1..RECORDS).step_by(250) {
            broker.run(&format!("seq -f %01000g {first} {} | klamm produce numbers -q", first + 249));
        }
        let segments = || entries(&self.folder("blob/shard-0001/indexes")).len();
        eventually(|| (segments() >= 2).then_some(()).ok_or_else(|| "no segments".to_owned()));
        broker
    }
}

fn produce(broker: &Broker, number: u32) {
    broker.run(&format!("echo {number} | klamm produce numbers -q"));
}

#[test]
#[ignore = "needs storage servers: ./test main"]
fn a_cluster_adopts_it_when_all_brokers_have_it() {
    let Some(stores) = Stores::new(Server::postgres(&[])) else { return };
    let (first, second) = (fill(&stores.bucket), start_over(&stores.bucket).unwrap());
    first.stop();
    let first = stores.start(&[]);
    produce(&first, RECORDS + 1);
    assert_eq!(stores.moved_journals(), 0, "a broker without the setting is live");
    second.stop();
    let second = stores.start(&[]);
    eventually(|| (stores.moved_journals() > 2).then_some(()).ok_or_else(|| "not adopted".to_owned()));
    produce(&second, RECORDS + 2);
    assert!(run(SERVE, &stores.bucket).unwrap_err().contains("name that database with --journal"));
    drop((first, second));

    let broker = stores.start(&[]);
    assert!(consume_numbers_from(&broker, "numbers").into_iter().eq(1..=RECORDS + 2));
    assert_eq!(broker.run("klamm consume numbers --group readers -c 1 2> /dev/null").trim().parse(), Ok(11));
    stores.run("storage check").unwrap();
}

#[test]
#[ignore = "needs storage servers: ./test main"]
fn writes_continue_without_the_bucket_up_to_the_bound() {
    let Some(mut stores) = Stores::new(Server::redis(&[])) else { return };
    let broker = stores.start(&["--set", "klamm.journal.backlog.bytes=4MiB"]);
    produce(&broker, 1);
    broker.run("echo 1 | klamm produce filler -q");
    stores.s3.kill();
    broker.run(&format!("seq -f %01000g 2 {RECORDS} | klamm produce numbers -q"));
    assert!(!broker.succeeds("seq -f %01000g 1 12000 | timeout 6 klamm produce filler -q"));
    assert!(broker.get("/metrics").contains("klamm_journal_backlog_ratio 1."));
    stores.s3.start_again().unwrap();
    eventually(|| {
        let ratio =
            broker.run("curl -s --noproxy '*' $HTTP/metrics | sed -n 's/^klamm_journal_backlog_ratio //p'");
        if ratio.trim().parse::<f64>().unwrap() < 0.5 { Ok(()) } else { Err(ratio) }
    });
    broker.run("seq -f %01000g 1 12000 | klamm produce filler -q");
    drop(broker);
    check_all_records(&stores.start(&[]));
}

#[test]
#[ignore = "needs storage servers: ./test main"]
fn an_emptied_database_is_refused_until_a_salvage() {
    let Some(stores) = Stores::new(Server::postgres(&[])) else { return };
    let broker = stores.fill();
    let unsaved = "SELECT slot FROM klamm.journal WHERE shard = 0 AND position('numbers' IN value) > 0";
    eventually(|| {
        stores.database.sql(unsaved).and_then(|slots| if slots.is_empty() { Ok(()) } else { Err(slots) })
    });
    drop(broker);
    stores.database.sql("DROP SCHEMA klamm CASCADE").unwrap();
    let refusal = stores.refusal();
    assert!(
        refusal.contains("does not have the cluster's newest writes")
            && refusal.contains("store.replace=journal"),
        "{refusal}"
    );
    let report = stores.run("storage salvage --yes -c store.replace=journal").unwrap();
    stores.start(&["--set", "store.replace=journal"]).stop();
    let broker = stores.start(&[]);
    let read = consume_numbers_from(&broker, "numbers");
    assert!(
        read.len() >= 2000 && read.iter().copied().eq(1..=read.len() as u32),
        "{} are read: {report}",
        read.len()
    );
    produce(&broker, 9999);
}

#[test]
#[ignore = "needs storage servers: ./test main"]
fn a_graceful_stop_leaves_all_records_in_the_bucket() {
    let Some(stores) = Stores::new(Server::postgres(&[])) else { return };
    stores.fill().stop();
    stores.database.sql("DROP SCHEMA klamm CASCADE").unwrap();
    stores.run("storage salvage --yes -c store.replace=journal").unwrap();
    check_all_records(&stores.start(&["--set", "store.replace=journal"]));
}

#[test]
#[ignore = "needs storage servers: ./test main"]
fn a_restored_database_is_refused_until_a_salvage() {
    for database in [Server::postgres(&[]), Server::redis(&[])] {
        let Some(mut stores) = Stores::new(database) else { continue };
        stores.fill().stop();
        stores.database.back_up().unwrap();
        let broker = stores.start(&[]);
        produce(&broker, RECORDS + 1);
        broker.stop();
        stores.database.restore().unwrap();
        let refusal = stores.refusal();
        assert!(refusal.contains("klamm storage salvage"), "{refusal}");
        stores.run("storage salvage --yes").unwrap();
        // The stop has moved the last record to the bucket.
        assert!(consume_numbers_from(&stores.start(&[]), "numbers").into_iter().eq(1..=RECORDS + 1));
    }
}

#[test]
#[ignore = "needs storage servers: ./test main"]
fn a_full_database_is_emptied_into_the_bucket() {
    let Some(stores) = Stores::new(Server::redis(&["--maxmemory=12mb"])) else { return };
    let broker = stores.start(&["--set", "klamm.journal.file.bytes=64MiB"]);
    broker.run("seq -f %01000g 1 30000 | klamm produce numbers -q");
    assert!(consume_numbers_from(&broker, "numbers").into_iter().eq(1..=30000));
}

#[test]
#[ignore = "needs storage servers: ./test main"]
fn an_owner_puts_lost_writes_back() {
    let Some(stores) = Stores::new(Server::postgres(&[])) else { return };
    let (first, second) = stores.start_two();
    let write = |text| {
        first.run(&format!("for p in 0 1 2 3; do echo {text} | klamm produce both -p $p -q || exit; done"))
    };
    for text in ["early", "lost", "lost"] {
        write(text);
    }
    let lost = "FROM klamm.journal WHERE position('lost' IN value) > 0";
    let lose = || stores.database.sql(&format!("DELETE {lost}")).unwrap();
    lose();
    wait_until("idle shards put them back", || {
        stores.database.sql(&format!("SELECT count(*) {lost}")).unwrap().trim() == "8"
    });
    lose();
    first.run("klamm cluster drain 2");
    write("later");
    drop((first, second));

    let records = stores.start(&[]).run("klamm consume both -e");
    assert_eq!(["early", "lost", "later"].map(|text| records.matches(text).count()), [4, 8, 4]);
}

#[test]
#[ignore = "needs storage servers: ./test main"]
fn no_broker_may_stop_without_the_bucket() {
    let Some(mut stores) = Stores::new(Server::redis(&[])) else { return };
    let (first, second) = stores.start_two();
    stores.s3.kill();
    let verdict = second.run("! klamm cluster may-stop 2 2>&1");
    assert!(verdict.contains("while a store is unavailable"), "{verdict}");
    stores.s3.start_again().unwrap();
    first.run("klamm cluster may-stop 2 --wait 60");
    assert!(first.run("! klamm cluster remove 2 2>&1").contains("stop it first"));
    second.stop();
    wait_until("it is unregistered", || first.succeeds("klamm cluster remove 2"));
    first.run("klamm cluster remove 2 --if-exists");
}
