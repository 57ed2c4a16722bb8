//! SQL's tables are restored, and a materialized view goes on exactly once.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread::{self, sleep},
    time::{Duration, Instant},
};

use klamm_testing::{Process, TempDir, command, servers::free_port};

use crate::common::{
    binary,
    stores::{Broker, LIMIT},
};

const SELL: &str = r#"seq 20 | sed 's/.*/{"item":"pen","price":&}/' | klamm produce sales -q"#;

fn start(folder: &TempDir, name: &str, setting: &str) -> Broker {
    let (mut serve, http) = (command(binary()), format!("127.0.0.1:{}", free_port()));
    serve.args(["serve", "--listen", "127.0.0.1:0", "--http", &http, "-c", "klamm.log=error", "-c", setting]);
    let mut process = Process::spawn(serve.arg("--data").arg(folder.file(name))).expect("it starts");
    let address = process.ready(LIMIT).expect("it is ready");
    Broker { process, address, http }
}

/// The rows as CSV, without the names of the columns.
fn sql(broker: &Broker, statement: &str) -> Vec<String> {
    let rows = broker.run(&format!("klamm sql --server http://$HTTP -o csv -c \"{statement}\""));
    rows.lines().skip(1).map(str::to_owned).collect()
}

/// Waits until the views show what a query over their source does. Returns how many records that has.
fn settle(broker: &Broker) -> usize {
    let wanted = sql(broker, "SELECT count(*), sum(price) FROM sales");
    let deadline = Instant::now() + 2 * LIMIT;
    loop {
        let found = ["SELECT sold, total FROM totals", "SELECT count(*), sum(price) FROM copies"]
            .map(|query| sql(broker, query));
        if found.iter().all(|rows| *rows == wanted) {
            return wanted[0].split(',').next().unwrap().parse().unwrap();
        }
        assert!(Instant::now() < deadline, "the views have {found:?}, and their source {wanted:?}");
        sleep(Duration::from_millis(200));
    }
}

#[test]
fn tables_are_restored_and_views_go_on() {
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
    source.run(SELL);
    settle(&source);
    // The views commit while the backup runs.
    let is_done = AtomicBool::new(false);
    let report = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                source.run(SELL);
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
    let restored = settle(&target);
    target.run(SELL);
    assert!(restored >= 20 && settle(&target) == restored + 20);
}
