//! Static members: one that comes back within its session gets what it had, and the other notices nothing.

use klamm_conformance::Tool;
use serde_json::{Value, json};

use crate::script::{PARTITIONS, Script, Supported, counts, shared, state, unless_unsupported, wait};

with_each_client!(script, without: [Tool::Kafkajs, Tool::Rust]);

fn script(run: &mut Script) -> Supported {
    // The session outlasts the longest wait for a client's process to start and join.
    let how = |instance: &str| -> Value { json!({"instance": instance, "session_ms": 180_000}) };
    run.write(3);
    run.join("a", how("first"))?;
    run.wait(&["a"], "a has all", |s| shared(s, 4));
    let join_b = run.joining("b", how("second"));
    let mut process = run.another();
    unless_unsupported(&mut process, join_b.clone())?;
    let call = || vec![run.state("a"), state(&mut process, "b")];
    wait("two each", call, |s| shared(s, 2));
    // Nothing was committed, so a begins its partitions again. It has caught up when it has read a later record of each.
    run.write(1);
    let call = || vec![run.state("a"), state(&mut process, "b")];
    let before = wait("a has caught up", call, |s| {
        shared(s, 2) && s[0].assigned.iter().all(|&partition| s[0].records.contains(&(partition, 3)))
    });

    drop(process); // killed: it could not leave
    let mut process = run.another();
    unless_unsupported(&mut process, join_b)?;
    let call = || vec![run.state("a"), state(&mut process, "b")];
    let after = wait("b is back", call, |s| shared(s, 2));
    assert_eq!(after[1].assigned, before[1].assigned, "b has what it had");
    assert_eq!(after[0].events, before[0].events, "a saw no rebalance");
    run.report(format!("a: {}; b again: {}", counts(&after[0]), counts(&after[1])));

    let seen = after[0].records.len();
    run.write(1);
    let call = || vec![run.state("a"), state(&mut process, "b")];
    let end = wait("each reads on", call, |s| {
        s[0].records.len() == seen + 2 && s[1].records.len() as i64 == PARTITIONS / 2 * 5
    });
    run.report(format!(
        "a read {} more, b began again and read {}",
        end[0].records.len() - seen,
        end[1].records.len()
    ));
    Ok(())
}
