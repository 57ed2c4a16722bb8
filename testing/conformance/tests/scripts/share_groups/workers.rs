//! Several members work on one queue of four partitions.

use std::collections::BTreeSet;

use klamm_testing::wait_until;
use serde_json::json;

use super::{GROUP_CONFIGS, acknowledging, configure, lags, poll};
use crate::script::{PARTITIONS, Script, Supported};

const MEMBERS: [&str; 3] = ["a", "b", "c"];

/// Records arrive while members join and one leaves; some are released first. Each is accepted exactly once.
pub(super) fn accept_each_once(run: &mut Script) -> Supported {
    let mut raw = run.raw();
    configure(&mut raw, &run.group, &GROUP_CONFIGS);
    for member in MEMBERS {
        let join = json!({"do": "share_join", "member": member, "group": run.group, "topic": run.topic});
        run.client.call(join);
    }
    let (mut accepted, mut working, mut end) = (vec![], BTreeSet::new(), 0);
    wait_until("every member has got records", || {
        for member in MEMBERS {
            end = run.append(10);
            if work(run, member, &mut accepted) {
                working.insert(member);
            }
        }
        working.len() == MEMBERS.len() && end >= 100
    });

    run.to("a", "share_leave", json!({}))?;
    run.append(10);
    let written = run.written_from(0);
    wait_until("the others accept the rest", || {
        work(run, "b", &mut accepted);
        work(run, "c", &mut accepted);
        accepted.len() >= written.len()
    });
    accepted.sort();
    assert_eq!(accepted, written, "each record once");
    wait_until("there is no lag", || lags(&mut raw, &run.group) == [0; PARTITIONS as usize]);
    run.report("each record was accepted once");
    run.to("b", "share_leave", json!({}))?;
    run.to("c", "share_leave", json!({}))
}

/// Polls once, releases every seventh record at its first delivery, and accepts the others. False if there were none.
fn work(run: &mut Script, member: &str, accepted: &mut Vec<(i64, i64)>) -> bool {
    let deliveries = poll(run, member);
    if deliveries.is_empty() {
        return false;
    }
    let mut acknowledgements = vec![];
    for delivery in deliveries {
        let is_accepted = delivery.offset % 7 != 0 || delivery.count > 1;
        if is_accepted {
            accepted.push((delivery.partition, delivery.offset));
        }
        let kind = if is_accepted { "accept" } else { "release" };
        acknowledgements.push(json!([delivery.partition, delivery.offset, kind]));
    }
    run.client.call(acknowledging(member, acknowledgements));
    true
}
