//! Tests group configurations: validation, DescribeConfigs, and the values that the coordinator receives.

use std::sync::Arc;

use klamm_env::{ClockAgreement, Env, SteadyClock};
use klamm_protocol::{self as kafka, ErrorCode, Str};

use super::{Stores, broker, broker_in, send_request};
use crate::{Broker, ConfigSource, ConfigType, NoAclAuthorizer, Setting, Tunables, config::entries::GROUP};

const SESSION: &str = "consumer.session.timeout.ms";
const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;

/// A configuration key, an IncrementalAlterConfigs operation and a value.
type Operation = (&'static str, i8, &'static str);

async fn start_broker() -> Arc<Broker> {
    broker(Stores::default().start().await, Arc::new(NoAclAuthorizer)).await
}

/// Returns a key of the broker's static configuration.
fn setting(name: &'static str, value: &str) -> Setting {
    Setting {
        name,
        values: vec![(ConfigSource::Static, Some(value.to_owned()))],
        default: None,
        is_dynamic: false,
        has_effect: true,
        kind: ConfigType::Int,
        doc: "",
        sensitive: false,
    }
}

async fn send(
    broker: &Arc<Broker>,
    group: &'static str,
    operations: &[Operation],
    validate_only: bool,
) -> (ErrorCode, String) {
    use kafka::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
    let configs = operations.iter().map(|&(name, config_operation, value)| AlterableConfig {
        name: name.into(),
        config_operation,
        value: Some(value.into()),
    });
    let resource = AlterConfigsResource {
        resource_type: GROUP,
        resource_name: group.into(),
        configs: configs.collect(),
    };
    let request = kafka::IncrementalAlterConfigsRequest { resources: vec![resource], validate_only };
    let response = send_request(broker, 1, &request).await.unwrap().responses.remove(0);
    (response.error_code, response.error_message.map(Str::into_owned).unwrap_or_default())
}

/// Alters the configuration of the group `g`. The error is the message of an INVALID_CONFIG response.
async fn change(broker: &Arc<Broker>, operations: &[Operation]) -> Result<(), String> {
    let (code, message) = send(broker, "g", operations, false).await;
    assert!(code.is_ok() || code == ErrorCode::INVALID_CONFIG, "{code:?}: {message}");
    if code.is_ok() { Ok(()) } else { Err(message) }
}

/// Returns the heartbeat interval and the session timeout of the group `g`, each with its configuration source.
async fn describe_timing(broker: &Arc<Broker>) -> Vec<String> {
    let resource = kafka::describe_configs::DescribeConfigsResource {
        resource_type: GROUP,
        resource_name: "g".into(),
        configuration_keys: Some(vec![HEARTBEAT.into(), SESSION.into()]),
    };
    let request = kafka::DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        ..Default::default()
    };
    let mut values = Vec::new();
    for row in send_request(broker, 4, &request).await.unwrap().results.remove(0).configs {
        values.push(format!("{} from {}", row.value.as_deref().unwrap(), row.config_source));
    }
    values
}

async fn list_configured_groups(broker: &Arc<Broker>) -> Vec<String> {
    let request = kafka::ListConfigResourcesRequest { resource_types: vec![GROUP] };
    let resources = send_request(broker, 1, &request).await.unwrap().config_resources;
    resources.into_iter().map(|resource| resource.resource_name.into_owned()).collect()
}

#[tokio::test]
async fn values_are_set_replaced_and_deleted() {
    let broker = start_broker().await;
    assert_eq!(send(&broker, "g", &[(SESSION, SET, "50000")], true).await.0, ErrorCode::NONE);
    assert_eq!(describe_timing(&broker).await, ["5000 from 5", "45000 from 5"]);

    change(&broker, &[(SESSION, SET, " +50000 ")]).await.unwrap();
    assert_eq!(describe_timing(&broker).await, ["5000 from 5", "50000 from 8"]);
    assert_eq!(
        [broker.configs.group_session_overrides("g"), broker.configs.group_session_overrides("other")],
        [(Some(50_000), None), (None, None)]
    );
    assert_eq!(list_configured_groups(&broker).await, ["g"]);

    let config =
        kafka::alter_configs::AlterableConfig { name: HEARTBEAT.into(), value: Some("15000".into()) };
    let resource = kafka::alter_configs::AlterConfigsResource {
        resource_type: GROUP,
        resource_name: "g".into(),
        configs: vec![config],
    };
    let replace = kafka::AlterConfigsRequest { resources: vec![resource], validate_only: false };
    assert_eq!(send_request(&broker, 2, &replace).await.unwrap().responses[0].error_code, ErrorCode::NONE);
    assert_eq!(broker.configs.group_session_overrides("g"), (None, Some(15_000)));

    change(&broker, &[(HEARTBEAT, DELETE, ""), ("no.such", DELETE, "")]).await.unwrap();
    assert_eq!(broker.configs.group_session_overrides("g"), (None, None));
    assert!(list_configured_groups(&broker).await.is_empty());
}

#[tokio::test]
async fn invalid_values_get_kafkas_error_messages() {
    let broker = start_broker().await;
    for (operation, expected) in [
        ((SESSION, SET, "44999"), "must be in the range 45000 to 60000 inclusive."),
        ((SESSION, SET, "60001"), "must be in the range 45000 to 60000 inclusive."),
        ((HEARTBEAT, SET, "4999"), "must be in the range 5000 to 15000 inclusive."),
        ((HEARTBEAT, SET, "15001"), "must be in the range 5000 to 15000 inclusive."),
        ((SESSION, SET, "0"), "Value must be at least 1"),
        ((SESSION, SET, "50s"), "Not a number of type INT"),
        ((SESSION, APPEND, "1"), "because its type is not LIST."),
        (("no.such", SET, "1"), "Unknown group config name: no.such"),
        (("share.isolation.level", SET, "committed"), "one of: read_committed, read_uncommitted"),
        (("streams.num.standby.replicas", SET, "3"), "must be less than or equal to 2"),
        (("streams.task.offset.interval.ms", SET, "1"), "must be greater than or equal to 15000"),
        (("streams.session.timeout.ms", SET, "1"), "must be in the range 45000 to 60000 inclusive."),
        (("streams.acceptable.recovery.lag", SET, "-1"), "Value must be at least 0"),
        (("streams.rack.aware.assignment.tags", SET, "a, a"), "must not contain duplicate tag keys."),
        (("streams.rack.aware.assignment.tags", SET, "a,,b"), "values must not be empty."),
        (("streams.assignor.name", SET, "range"), "Registered assignors are: [sticky]."),
    ] {
        let message = change(&broker, &[operation]).await.unwrap_err();
        assert!(message.ends_with(expected), "{message}");
    }
    assert_eq!(send(&broker, "", &[(SESSION, SET, "50000")], false).await.0, ErrorCode::INVALID_REQUEST);
    assert!(list_configured_groups(&broker).await.is_empty());
}

#[tokio::test]
async fn group_config_is_validated_against_broker_config() {
    let broker = start_broker().await;
    let settings = vec![
        setting("group.consumer.min.session.timeout.ms", "1000"),
        setting("group.consumer.session.timeout.ms", "8000"),
    ];
    broker.configs.set_tunables(Tunables { settings, ..Tunables::default() });
    assert_eq!(describe_timing(&broker).await, ["5000 from 5", "8000 from 4"]);

    let too_short = Err(format!("{SESSION} must be greater than {HEARTBEAT}"));
    assert_eq!(change(&broker, &[(SESSION, SET, "5000")]).await, too_short);
    change(&broker, &[(HEARTBEAT, SET, "9000"), (SESSION, SET, "9001")]).await.unwrap();
    assert_eq!(change(&broker, &[(SESSION, DELETE, "")]).await, too_short);
    assert_eq!(broker.configs.group_session_overrides("g"), (Some(9001), Some(9000)));
}

#[tokio::test]
async fn streams_group_overrides_the_brokers_values() {
    const LAG: &str = "streams.acceptable.recovery.lag";
    let broker = start_broker().await;
    let settings = vec![
        setting("group.streams.rack.aware.assignment.tags", "zone"),
        setting("group.streams.num.standby.replicas", "1"),
    ];
    broker.configs.set_tunables(Tunables { settings, ..Tunables::default() });
    let operations = [
        ("streams.rack.aware.assignment.tags", SET, " a , b"),
        ("streams.num.standby.replicas", SET, "2"),
        (LAG, SET, "5000000000"),
    ];
    change(&broker, &operations).await.unwrap();

    let (own, inherited) = (broker.configs.streams_config("g"), broker.configs.streams_config("other"));
    assert_eq!((own.standby_replicas, own.acceptable_recovery_lag), (2, 5_000_000_000));
    assert_eq!(own.rack_aware_tags, ["a", "b"]);
    assert_eq!((inherited.standby_replicas, inherited.acceptable_recovery_lag), (1, 10_000));
    assert_eq!(inherited.rack_aware_tags, ["zone"]);
    let lists_lag =
        |group: &str| broker.configs.group_config_rows(group, false).iter().any(|row| row.name == LAG);
    assert!(lists_lag("g") && !lists_lag("other"), "an internal key is described only if it is set");
}

#[tokio::test]
async fn rebalance_protocols_can_disable_streams_groups() {
    let broker = start_broker().await;
    for (protocols, version) in [("classic,consumer", 0), ("classic, consumer, streams", 1)] {
        let settings = vec![setting("group.coordinator.rebalance.protocols", protocols)];
        broker.configs.set_tunables(Tunables { settings, ..Tunables::default() });
        assert_eq!(
            (broker.configs.streams_version(), broker.configs.finalized_streams_version()),
            (version, 1)
        );
    }
}

#[tokio::test]
async fn no_assignment_waits_for_a_disputed_clock() {
    let clock = Arc::new(SteadyClock::new(Env::os().clock));
    let env = Env { clock: Arc::clone(&clock) as _, ..Env::os() };
    let broker = broker_in(env, Stores::default().start().await, Arc::new(NoAclAuthorizer), None).await;
    for (agreement, interval_ms) in [(ClockAgreement::Disputed, 0), (ClockAgreement::Agreed(5), 1000)] {
        clock.set_cluster_time(agreement);
        assert_eq!(broker.configs.streams_config("g").assignment_interval_ms, interval_ms);
    }
}
