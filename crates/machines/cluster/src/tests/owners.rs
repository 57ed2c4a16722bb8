//! Tests of the dynamic configurations of brokers, groups and features.

use klamm_machine::Machine as _;

use super::Harness;
use crate::{Cluster, Command, ConfigChange, ConfigOwner, ConfigsChange, Reply, topic_config::Configs};

#[test]
fn brokers_are_configured() {
    let mut harness = Harness::initialized();
    let mut alter = |owner: &ConfigOwner, changes: &[(&str, Option<&str>)]| {
        let change = |value: Option<&str>| {
            value.map_or(ConfigChange::Delete, |value| ConfigChange::Set(value.to_owned()))
        };
        let changes = changes.iter().map(|(name, value)| ((*name).to_owned(), change(*value))).collect();
        harness
            .submit(Command::Configure { owner: owner.clone(), change: ConfigsChange::Incremental(changes) });
    };
    let (all, one) = (ConfigOwner::Brokers, ConfigOwner::Broker(1));
    alter(&all, &[("a", Some("1")), ("b", Some("2"))]);
    alter(&one, &[("a", Some("3"))]);
    alter(&all, &[("a", None)]);
    let mut restored = Cluster::default();
    harness.0.snapshot().into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    assert_eq!(restored, harness.0);
    let describe = |owner| format!("{:?}", restored.configs_of(owner));
    assert_eq!([describe(&all), describe(&one)], [r#"{"b": "2"}"#, r#"{"a": "3"}"#]);
}

#[test]
fn a_group_configuration_survives_a_snapshot() {
    let mut harness = Harness::initialized();
    let owner = ConfigOwner::Group("billing".to_owned());
    let configs = Configs::from([("a".to_owned(), "1".to_owned())]);
    let configure =
        || Command::Configure { owner: owner.clone(), change: ConfigsChange::Replace(configs.clone()) };
    assert_eq!(harness.submit(configure()), Reply::Configured(Ok(())));
    let mut restored = Cluster::default();
    harness.0.snapshot().into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    assert_eq!(*restored.configs_of(&owner), configs);
    assert!(restored.configs_of(&ConfigOwner::ClientMetrics("billing".to_owned())).is_empty());
}

#[test]
fn a_cluster_remembers_that_it_was_secured() {
    let mut harness = Harness::default();
    harness.submit(harness.0.initial_features().unwrap());
    harness.submit(Command::Initialize { id: [1; 16], classes: Vec::new(), groups: 1 });
    assert!(harness.0.initial_features().is_none() && harness.0.protection() == crate::Protection::Open);

    harness.submit(harness.0.record_protection(crate::Protection::Acls).unwrap());
    let mut restored = Cluster::default();
    harness.0.snapshot().into_iter().for_each(|(key, value)| restored.restore(key, value).unwrap());
    assert_eq!(restored.protection(), crate::Protection::Acls);
    assert!(restored.record_protection(crate::Protection::Logins).is_none());
}
