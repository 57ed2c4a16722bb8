//! Commits of the library's own accord, the policy where there is none, and the lag.

use std::thread::sleep;
use std::time::{Duration, Instant};

use klamm_testing::eventually;
use serde_json::{Value, json};

use crate::script::{PARTITIONS, Script, Supported, shared, sorted};

with_each_client!(script, without: []);

fn script(run: &mut Script) -> Supported {
    let mut how = run.eager();
    how.as_object_mut()
        .expect("an object")
        .extend([("auto_commit".to_owned(), Value::from(true)), ("reset".to_owned(), Value::from("latest"))]);
    run.write(10);
    run.join("a", how.clone())?;
    run.wait(&["a"], "a has all", |s| shared(s, 4));
    let probed = 10 + probe(run);
    run.write(5);
    let end = probed + 5;
    let states = run.wait(&["a"], "a reads the new ones", |s| {
        (0..PARTITIONS).all(|partition| s[0].records.contains(&(partition, end - 1)))
    });
    // In each partition it began with one of the probes.
    let (read, mut expected) = (sorted(&states), run.written_from(10));
    expected.retain(|&(partition, offset)| read.iter().any(|&(of, at)| of == partition && at <= offset));
    assert_eq!(read, expected, "only what came after it");

    wait_for_commits(run, end);
    run.to("a", "leave", json!({}))?;
    lag(run, probed);
    run.write(2);
    lag(run, probed);

    how["reset"] = Value::from("earliest");
    run.join("b", how)?;
    let states = run.wait(&["b"], "b reads the rest", |s| s[0].records.len() >= 8);
    assert_eq!(sorted(&states), run.written_from(end), "from what was committed on");
    // Not every library commits its last poll when it leaves.
    wait_for_commits(run, end + 2);
    run.to("b", "leave", json!({}))?;
    lag(run, probed);
    Ok(())
}

fn wait_for_commits(run: &mut Script, end: i64) {
    eventually(|| {
        let committed = run.committed();
        let count = committed.iter().filter(|(_, offset, _)| *offset == end).count() as i64;
        if count == PARTITIONS { Ok(()) } else { Err(format!("no automatic commit of {end}: {committed:?}")) }
    });
}

/// Writes a record to each partition until `a` has read from all: the drivers do not report when a member has found the ends.
/// Returns how many records each partition got.
fn probe(run: &mut Script) -> i64 {
    let deadline = Instant::now() + Duration::from_secs(80);
    let mut count = 0;
    loop {
        run.write(1);
        count += 1;
        sleep(Duration::from_millis(200));
        let state = run.state("a");
        if (0..PARTITIONS).all(|partition| state.records.iter().any(|&(of, _)| of == partition)) {
            return count;
        }
        assert!(Instant::now() < deadline, "a does not read from every partition: {state:?}");
    }
}

/// Reports the end, what is committed, and the difference for each partition. Offsets count from `base`, which differs between runs.
fn lag(run: &mut Script, base: i64) {
    let committed = run.committed();
    assert_eq!(committed.len() as i64, PARTITIONS);
    for (partition, offset, _) in committed {
        let command = json!({"do": "offsets", "topic": run.topic, "partition": partition, "at": "latest"});
        let end = run.client.call(command)["offset"].as_i64().expect("an offset");
        let (offset, end) = (offset - base, end - base);
        run.report(format!("partition {partition}: committed {offset} of {end}, lag {}", end - offset));
    }
}
