//! A group changes from the classic protocol to the consumer protocol and back, member by member, while records arrive.
//! No record is skipped, and none is read again once it is committed.

use std::collections::{BTreeMap, BTreeSet};

use klamm_testing::wait_until;
use serde_json::json;

use super::{assert_committed, exclusive, is_listed, settle};
use crate::script::{PARTITIONS, Script, State, Supported, shared};

with_each_client! { script, [], confluent Confluent franz_go FranzGo java Java }

fn script(run: &mut Script) -> Supported {
    let mut progress = Progress::default();
    run.join("a", json!({"protocol": "classic"}))?;
    progress.step(run, &["a"], "classic")?;
    run.join("b", json!({"protocol": "consumer"}))?;
    progress.step(run, &["a", "b"], "consumer")?;
    run.to("a", "leave", json!({}))?;
    progress.step(run, &["b"], "consumer")?;
    run.join("c", json!({"protocol": "classic"}))?;
    progress.step(run, &["b", "c"], "consumer")?;
    run.to("b", "leave", json!({}))?;
    progress.step(run, &["c"], "classic")?;
    run.to("c", "leave", json!({}))
}

/// The group's progress at the end of the last step.
#[derive(Default)]
struct Progress {
    /// Partition and offset of every record that a member has read.
    read: BTreeSet<(i64, i64)>,
    /// How many records each member has read.
    seen: BTreeMap<&'static str, usize>,
    /// The same in every partition.
    committed: i64,
}

impl Progress {
    /// Writes until the group is stable with these members and this type. Then they read to the end and commit.
    fn step(&mut self, run: &mut Script, members: &[&'static str], group_type: &str) -> Supported {
        let each = PARTITIONS as usize / members.len();
        wait_until(&format!("{members:?} are a stable {group_type} group"), || {
            run.append(1);
            let states = exclusive(|| members.iter().map(|member| run.state(member)).collect());
            shared(&states, each) && is_listed(run, group_type, "Stable")
        });
        let end = run.append(1);
        let is_at_end = |state: &State| state.assigned.iter().all(|&p| state.records.contains(&(p, end - 1)));
        let states =
            settle(run, members, "they read to the end", |s| shared(s, each) && s.iter().all(is_at_end));
        for (&member, state) in members.iter().zip(&states) {
            let seen = self.seen.insert(member, state.records.len()).unwrap_or(0);
            let new = &state.records[seen..];
            let committed = self.committed;
            assert!(
                new.iter().all(|&(_, offset)| offset >= committed),
                "{member} read below {committed}: {new:?}"
            );
            assert!(state.events.iter().all(|(what, _)| what != "lost"), "{member} was fenced: {state:?}");
            self.read.extend(new);
            run.commit(member, &state.assigned, end, group_type)?;
        }
        assert_eq!(
            self.read.iter().copied().collect::<Vec<_>>(),
            run.written_from(0),
            "no record is skipped"
        );
        assert_committed(run, end, group_type);
        self.committed = end;
        run.report(format!("{members:?}: {group_type}, {each} partitions each"));
        Ok(())
    }
}
