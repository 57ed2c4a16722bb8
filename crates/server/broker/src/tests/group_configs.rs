//! The configurations of groups: what is refused, what is reported, and what the coordinator gets.

use std::sync::Arc;

use klamm_cluster::Command;
use klamm_model::FormatLevel;
use klamm_protocol::{self as kafka, ErrorCode, Str};

use super::{Stores, ask, broker};
use crate::{AllowClients, Broker, ConfigType, SetBy, Setting, Tunables, config::entries::GROUP};

const SESSION: &str = "consumer.session.timeout.ms";
const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;

/// A key, an operation and a value.
type Operation = (&'static str, i8, &'static str);

async fn at_level(level: FormatLevel) -> Arc<Broker> {
    let parts = Stores::default().start().await;
    parts.cluster().unwrap().ask(Command::RaiseFormatLevel(level)).await.unwrap();
    broker(parts, Arc::new(AllowClients)).await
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
    let response = ask(broker, 1, &request).await.unwrap().responses.remove(0);
    (response.error_code, response.error_message.map(Str::into_owned).unwrap_or_default())
}

/// Changes the group `g`, or returns the message of INVALID_CONFIG.
async fn change(broker: &Arc<Broker>, operations: &[Operation]) -> Result<(), String> {
    let (code, why) = send(broker, "g", operations, false).await;
    assert!(code.is_ok() || code == ErrorCode::INVALID_CONFIG, "{code:?}: {why}");
    if code.is_ok() { Ok(()) } else { Err(why) }
}

/// The values of the group `g` with their sources: the heartbeat interval, then the session timeout.
async fn described(broker: &Arc<Broker>) -> Vec<String> {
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
    for row in ask(broker, 4, &request).await.unwrap().results.remove(0).configs {
        values.push(format!("{} from {}", row.value.as_deref().unwrap(), row.config_source));
    }
    values
}

async fn listed(broker: &Arc<Broker>) -> Vec<String> {
    let request = kafka::ListConfigResourcesRequest { resource_types: vec![GROUP] };
    let resources = ask(broker, 1, &request).await.unwrap().config_resources;
    resources.into_iter().map(|resource| resource.resource_name.into_owned()).collect()
}

#[tokio::test]
async fn values_are_set_replaced_and_deleted() {
    let broker = at_level(FormatLevel::CONSUMER_GROUPS).await;
    assert_eq!(send(&broker, "g", &[(SESSION, SET, "50000")], true).await.0, ErrorCode::NONE);
    assert_eq!(described(&broker).await, ["5000 from 5", "45000 from 5"]);

    change(&broker, &[(SESSION, SET, " +50000 ")]).await.unwrap();
    assert_eq!(described(&broker).await, ["5000 from 5", "50000 from 8"]);
    assert_eq!(
        [broker.group_timing("g"), broker.group_timing("other")],
        [(Some(50_000), None), (None, None)]
    );
    assert_eq!(listed(&broker).await, ["g"]);

    let config =
        kafka::alter_configs::AlterableConfig { name: HEARTBEAT.into(), value: Some("15000".into()) };
    let resource = kafka::alter_configs::AlterConfigsResource {
        resource_type: GROUP,
        resource_name: "g".into(),
        configs: vec![config],
    };
    let replace = kafka::AlterConfigsRequest { resources: vec![resource], validate_only: false };
    assert_eq!(ask(&broker, 2, &replace).await.unwrap().responses[0].error_code, ErrorCode::NONE);
    assert_eq!(broker.group_timing("g"), (None, Some(15_000)));

    change(&broker, &[(HEARTBEAT, DELETE, ""), ("no.such", DELETE, "")]).await.unwrap();
    assert_eq!(broker.group_timing("g"), (None, None));
    assert!(listed(&broker).await.is_empty());
}

#[tokio::test]
async fn refusals_are_kafkas() {
    let broker = at_level(FormatLevel::CONSUMER_GROUPS).await;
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
        (("streams.num.standby.replicas", SET, "1"), "streams groups are not supported"),
    ] {
        let why = change(&broker, &[operation]).await.unwrap_err();
        assert!(why.ends_with(expected), "{why}");
    }
    assert_eq!(send(&broker, "", &[(SESSION, SET, "50000")], false).await.0, ErrorCode::INVALID_REQUEST);
    assert!(listed(&broker).await.is_empty());
}

#[tokio::test]
async fn the_result_is_checked_against_the_brokers_keys() {
    let broker = at_level(FormatLevel::CONSUMER_GROUPS).await;
    let setting = |name: &'static str, value: &str| Setting {
        name,
        set: vec![(SetBy::Start, Some(value.to_owned()))],
        default: None,
        is_dynamic: false,
        kind: ConfigType::Int,
        doc: "",
        sensitive: false,
    };
    let settings = vec![
        setting("group.consumer.min.session.timeout.ms", "1000"),
        setting("group.consumer.session.timeout.ms", "8000"),
    ];
    broker.tune(Tunables { settings, ..Tunables::default() });
    assert_eq!(described(&broker).await, ["5000 from 5", "8000 from 4"]);

    let too_short = Err(format!("{SESSION} must be greater than {HEARTBEAT}"));
    assert_eq!(change(&broker, &[(SESSION, SET, "5000")]).await, too_short);
    change(&broker, &[(HEARTBEAT, SET, "9000"), (SESSION, SET, "9001")]).await.unwrap();
    assert_eq!(change(&broker, &[(SESSION, DELETE, "")]).await, too_short);
    assert_eq!(broker.group_timing("g"), (Some(9001), Some(9000)));
}

#[tokio::test]
async fn a_change_demands_its_format_level() {
    let broker = at_level(FormatLevel::FIRST).await;
    for validate_only in [true, false] {
        let (code, why) = send(&broker, "g", &[(SESSION, SET, "50000")], validate_only).await;
        assert_eq!(code, ErrorCode::INVALID_CONFIG);
        assert!(why.starts_with("a group configuration needs format level 2"), "{why}");
    }
    assert_eq!(described(&broker).await, ["5000 from 5", "45000 from 5"]);
}
