//! Copies the configurations of streams groups, which hold settings of the application such as its number of standby replicas.
//!
//! Invariant: the mirror changes or removes only the values that it set. It marks each value as imported before setting it, and clears the
//! mark after it has read another value in its place.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use klamm_client::{ConfigChange, ConfigEntry, Error};
use klamm_cluster::{ConfigOwner, topic_config::Configs};
use serde_json::json;

use super::marks::mark_changes;
use crate::{
    findings::Finding,
    source,
    sync::{RoundOutcome, SYNC_CONCURRENCY, SyncRound},
};

/// Each mark is a JSON array of this kind, the group's id, and `KEY=VALUE`.
const CONFIG_MARK_PREFIX: &str = r#"["group-config""#;

/// A streams group of the source.
pub(super) struct MirroredGroup {
    pub(super) id: String,
    /// The mirrored topics in which the group has offsets.
    pub(super) topics: Vec<String>,
}

impl MirroredGroup {
    /// Reports a difference that later rounds will not resolve.
    fn report_difference(&self, reason: String, outcome: &mut RoundOutcome) {
        outcome.plan.warnings.push(format!("the configuration of group {} may differ: {reason}", self.id));
        outcome
            .findings
            .push(Finding::new(format!("group:{}:config", self.id), reason).only_for(self.topics.clone()));
    }

    /// Reports a failed request: a final refusal as a difference, and any other failure as an error of this round.
    fn report_failure(&self, error: &Error, reason: String, outcome: &mut RoundOutcome) {
        if error.code().is_some() && !error.is_retriable() {
            self.report_difference(reason, outcome);
        } else {
            outcome.errors.push(format!("the configuration of group {} is not copied: {reason}", self.id));
        }
    }
}

/// The comparison of one group's configuration in the two clusters.
#[derive(Default)]
struct ConfigComparison {
    changes: Vec<ConfigChange>,
    /// The marks of the mirror's values, before and after the changes.
    marks: BTreeSet<String>,
    /// The keys that keep a different value, which was set in this cluster.
    kept: Vec<String>,
}

fn compare(
    group: &str,
    at_source: &Configs,
    here: &Configs,
    stored_marks: &BTreeSet<String>,
) -> ConfigComparison {
    let mark = |key: &str, value: &str| json!(["group-config", group, format!("{key}={value}")]).to_string();
    let mut comparison = ConfigComparison::default();
    let keys: BTreeSet<&String> = at_source.keys().chain(here.keys()).collect();
    for key in keys {
        let (wanted, current) = (at_source.get(key), here.get(key));
        if current.is_some_and(|value| !stored_marks.contains(&mark(key, value))) {
            comparison.kept.extend((wanted != current).then(|| key.clone()));
            continue;
        }
        comparison.marks.extend(wanted.into_iter().chain(current).map(|value| mark(key, value)));
        if wanted != current {
            comparison.changes.push(match wanted {
                Some(value) => ConfigChange::Set(key.clone(), value.clone()),
                None => ConfigChange::Delete(key.clone()),
            });
        }
    }
    comparison
}

/// Returns the values that are set on the group itself.
fn overrides(entries: Vec<ConfigEntry>) -> Configs {
    entries
        .into_iter()
        .filter(|entry| entry.own)
        .filter_map(|entry| Some((entry.name, entry.value?)))
        .collect()
}

impl SyncRound<'_> {
    /// Copies the configurations of `groups`. The `unread` groups could not be read in this round, and keep their marks.
    pub(super) async fn sync_group_configs<'g>(
        &self,
        groups: &'g [MirroredGroup],
        mut unread: BTreeSet<&'g str>,
        outcome: &mut RoundOutcome,
    ) {
        let stored_marks = self.imported_keys(CONFIG_MARK_PREFIX);
        let (mut needed_marks, mut changed) = (BTreeSet::<String>::new(), Vec::new());
        for chunk in groups.chunks(SYNC_CONCURRENCY) {
            let mut requests = Vec::new();
            for group in chunk {
                requests.push(self.source.group_configs(&group.id));
            }
            let results = join_all(requests).await;
            for (group, result) in chunk.iter().zip(results) {
                let at_source = match result {
                    Ok(entries) => overrides(entries),
                    Err(error) => {
                        group.report_failure(&error, source::describe_error(&error), outcome);
                        unread.insert(group.id.as_str());
                        continue;
                    }
                };
                let here = self.host.image().configs_of(&ConfigOwner::Group(group.id.clone()));
                let ConfigComparison { changes, marks, kept } =
                    compare(&group.id, &at_source, &here, &stored_marks);
                if !kept.is_empty() {
                    group.report_difference(
                        format!("this cluster keeps its own {}", kept.join(", ")),
                        outcome,
                    );
                }
                needed_marks.extend(marks);
                changed.push((group, changes));
            }
        }
        if self.is_dry_run() {
            return;
        }
        let marks = mark_changes(&stored_marks, &needed_marks, &unread);
        if !marks.is_empty()
            && let Err(error) = self.host.change(self.name, marks).await
        {
            outcome.errors.push(format!("the configurations of groups are not copied: {error}"));
            return;
        }
        for (group, changes) in changed {
            // Each key has its own request, so that a refused value does not hold back the others.
            for change in changes {
                if let Err(error) = self.target.alter_group_configs(&group.id, &[change]).await {
                    group.report_failure(&error, error.to_string(), outcome);
                }
            }
        }
    }
}

#[cfg(test)]
#[test]
fn changes_only_the_values_that_the_mirror_set() {
    let (none, with) = (Configs::new(), |value: &str| Configs::from([("k".to_owned(), value.to_owned())]));
    let first = compare("g", &with("1"), &none, &BTreeSet::new());
    assert_eq!(first.changes, [ConfigChange::Set("k".into(), "1".into())]);

    let followed = compare("g", &with("2"), &with("1"), &first.marks);
    assert_eq!(followed.changes, [ConfigChange::Set("k".into(), "2".into())]);
    assert_eq!(followed.marks.len(), 2);
    assert_eq!(compare("g", &none, &with("1"), &first.marks).changes, [ConfigChange::Delete("k".into())]);

    let local = compare("g", &with("1"), &with("0"), &first.marks);
    assert!(local.changes.is_empty() && local.marks.is_empty());
    assert_eq!(local.kept, ["k"]);
}
