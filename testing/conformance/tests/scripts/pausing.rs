//! Pause and resume: nothing of a paused partition, and nothing of it lost.

use std::thread::sleep;
use std::time::Duration;

use klamm_conformance::Record;
use serde_json::json;

use crate::script::{Script, Supported, counts, sorted};

with_each_client!(script, without: []);

fn script(run: &mut Script) -> Supported {
    let how = run.eager();
    run.write(3);
    run.join("a", how)?;
    run.wait(&["a"], "a reads all", |s| s[0].records.len() == 12);
    run.to("a", "pause", json!({"partitions": [0, 2]}))?;
    // A fetch that was under way may still bring something. It has ended when a later record has been read.
    run.write_to(1, &Record::text(1, "grouped"));
    run.wait(&["a"], "a fetches after the pause", |s| s[0].records.len() >= 13);
    for (partition, count) in [(0, 2), (2, 2), (1, 1), (3, 2)] {
        run.write_to(partition, &Record::text(count, "grouped"));
    }
    run.wait(&["a"], "a reads what is not paused", |s| s[0].records.len() >= 16);
    sleep(Duration::from_millis(500));
    let state = run.state("a");
    let paused = state.records[12..].iter().filter(|(p, _)| [0, 2].contains(p)).count();
    run.report(format!(
        "while paused: {} of the others, {paused} of the paused",
        state.records.len() - 12 - paused
    ));
    run.to("a", "resume", json!({"partitions": [0, 2]}))?;
    let states = run.wait(&["a"], "a reads the rest", |s| s[0].records.len() >= 20);
    assert_eq!(sorted(&states), run.written_from(0), "each record once");
    run.report(format!("resumed: {}", counts(&states[0])));
    Ok(())
}
