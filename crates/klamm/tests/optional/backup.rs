//! Tests that a restore brings back SQL tables, and that a materialized view resumes with exactly-once results.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use klamm_testing::{Broker, TempDir, eventually};

use crate::common::serve;

const PRODUCE_SALES: &str = r#"seq 20 | sed 's/.*/{"item":"pen","price":&}/' | klamm produce sales -q"#;

fn start(folder: &TempDir, name: &str, setting: &str) -> Broker {
    serve().http("--http").set(["klamm.log=error", setting]).data(folder.file(name)).start()
}

/// Runs a statement, and returns its rows as CSV lines without the header.
fn sql(broker: &Broker, statement: &str) -> Vec<String> {
    let rows = broker.run(&format!("klamm sql --server http://$HTTP -o csv -c \"{statement}\""));
    rows.lines().skip(1).map(str::to_owned).collect()
}

/// Waits until the materialized views match a direct query of their source. Returns the number of records in the source.
fn await_views(broker: &Broker) -> usize {
    let expected = sql(broker, "SELECT count(*), sum(price) FROM sales");
    eventually(|| {
        let found = ["SELECT sold, total FROM totals", "SELECT count(*), sum(price) FROM copies"]
            .map(|query| sql(broker, query));
        let is_current = found.iter().all(|rows| *rows == expected);
        if is_current {
            Ok(())
        } else {
            Err(format!("the views have {found:?}, and their source {expected:?}"))
        }
    });
    expected[0].split(',').next().unwrap().parse().unwrap()
}

#[test]
fn tables_are_restored_and_views_resume() {
    let folder = TempDir::new();
    let archive = folder.file("archive").display().to_string();
    let source = start(&folder, "source", "sql.priority=normal");
    for statement in [
        "CREATE TABLE shelves (item TEXT PRIMARY KEY, shelf INT)",
        "INSERT INTO shelves VALUES ('pen', 7), ('ink', 8)",
        "CREATE VIEW high AS SELECT item FROM shelves WHERE shelf > 7",
        "CREATE TABLE sales (item TEXT, price BIGINT) WITH (format = 'json', partitions = 2)",
        "CREATE MATERIALIZED VIEW totals AS SELECT item, count(*) AS sold, sum(price) AS total FROM sales GROUP BY item",
        "CREATE MATERIALIZED VIEW copies AS SELECT price FROM sales",
    ] {
        sql(&source, statement);
    }
    source.run(PRODUCE_SALES);
    await_views(&source);
    // Keep producing, so that the views commit while the backup runs.
    let is_done = AtomicBool::new(false);
    let report = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                source.run(PRODUCE_SALES);
            }
        });
        let report = source.run(&format!("klamm backup create {archive} 2>&1 || true"));
        is_done.store(true, Ordering::Relaxed);
        report
    });
    assert!(report.contains("created backup") && report.contains("5 SQL tables"), "{report}");
    drop(source);

    let without = start(&folder, "without", "sql.enable=false");
    assert!(without.run(&format!("! klamm restore {archive} 2>&1")).contains("--without-sql"));
    assert!(without.run(&format!("klamm restore {archive} --without-sql 2>&1")).contains("are left out"));

    let target = start(&folder, "target", "sql.priority=normal");
    target.run(&format!("klamm restore {archive}"));
    assert_eq!(sql(&target, "SELECT * FROM high"), ["ink"]);
    sql(&target, "INSERT INTO shelves VALUES ('cap', 9)");
    assert_eq!(sql(&target, "SELECT item FROM shelves ORDER BY shelf"), ["pen", "ink", "cap"]);
    let restored = await_views(&target);
    target.run(PRODUCE_SALES);
    assert!(restored >= 20 && await_views(&target) == restored + 20);
}
