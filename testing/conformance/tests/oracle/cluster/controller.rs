//! The APIs that read or change the cluster's metadata. Each broker gets each change, and then all brokers describe the result.

use serde_json::{Value, json};

use super::survey::{Role, Survey, await_state, count, metadata_request, quorum_request};

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
/// A broker id that is not registered.
const UNKNOWN_BROKER: i64 = 77;

pub(crate) fn rows(survey: &mut Survey) {
    cluster(survey);
    for role in survey.live_roles() {
        topics(survey, role);
        broker_configs(survey, role);
        access(survey, role);
        tokens(survey, role);
        reassignments(survey, role);
    }
}

pub(crate) fn offline_partition(survey: &mut Survey, topic: &str) {
    let what = "an offline partition";
    survey.call_all(what, "DescribeConfigs", describe_configs(TOPIC, topic, "retention.ms"));
    survey.call_all(
        what,
        "IncrementalAlterConfigs",
        set_config(TOPIC, topic, "retention.ms", Some("86400000000")),
    );
    survey.call(Role::Leader, what, "DeleteTopics", delete_topic(topic));
    survey.barrier();
    survey.call_all("a deleted topic that was offline", "Metadata", metadata_request(topic));
}

fn cluster(survey: &mut Survey) {
    for role in survey.live_roles() {
        // The single broker's rows compare the list of APIs and the features.
        for (what, expected) in [("this broker is expected", role), ("the leader is expected", Role::Leader)]
        {
            let (row, id) = (survey.row(role, what), survey.id(expected));
            let run = survey.at(role);
            let cluster_id = run.prepare("DescribeCluster", 1, json!({}))["clusterId"].clone();
            let request = json!({"clientSoftwareName": "a", "clientSoftwareVersion": "1", "clusterId": cluster_id, "nodeId": id});
            let code = run.prepare("ApiVersions", 5, request.clone())["errorCode"].clone();
            run.keep(format!("ApiVersions v5: {row}"), request, "ApiVersions", json!({"errorCode": code}));
        }
    }
    survey.describe("the brokers", "DescribeCluster", json!({}));
    survey.call_all("fenced brokers too", "DescribeCluster", json!({"includeFencedBrokers": true}));
    survey.describe("the quorum", "DescribeQuorum", quorum_request());
    let update = json!([{"feature": "transaction.version", "maxVersionLevel": 2}]);
    survey.call_all(
        "the same level",
        "UpdateFeatures",
        json!({"featureUpdates": update, "validateOnly": true}),
    );
    survey.call_all("an unknown broker", "UnregisterBroker", json!({"brokerId": UNKNOWN_BROKER}));
}

pub(crate) fn create_topic(name: &str, replication_factor: i16) -> Value {
    json!({"timeoutMs": 15000, "topics": [{"name": name, "numPartitions": 1, "replicationFactor": replication_factor}]})
}

pub(crate) fn delete_topic(name: &str) -> Value {
    json!({"timeoutMs": 15000, "topics": [{"name": name}]})
}

pub(crate) fn describe_configs(resource_type: i8, name: &str, key: &str) -> Value {
    let resource = json!({"resourceType": resource_type, "resourceName": name, "configurationKeys": [key]});
    json!({"resources": [resource], "includeSynonyms": true})
}

/// Returns the IncrementalAlterConfigs request that sets a key, or deletes it if there is no value.
pub(crate) fn set_config(resource_type: i8, name: &str, key: &str, value: Option<&str>) -> Value {
    let configs = json!([{"name": key, "configOperation": i8::from(value.is_none()), "value": value}]);
    json!({"resources": [{"resourceType": resource_type, "resourceName": name, "configs": configs}]})
}

/// Sends a change to one broker, and waits until all brokers have applied it.
fn change(survey: &mut Survey, role: Role, what: &str, api: &'static str, request: Value) -> Value {
    let response = survey.call(role, what, api, request);
    survey.barrier();
    response
}

fn topics(survey: &mut Survey, role: Role) {
    for factor in [1, 2, 3, 4] {
        let mut request = create_topic(&survey.name(&format!("factor {factor} by {role}")), factor);
        request["validateOnly"] = json!(true);
        survey.call(role, &format!("a factor of {factor}"), "CreateTopics", request);
    }
    let (name, replicas) = (survey.name(&format!("created by {role}")), survey.ids(&survey.roles()));
    let assigned = |name: &str, replicas: &[i64]| {
        let assignments = json!([{"partitionIndex": 0, "brokerIds": replicas}]);
        json!({"topics": [{"name": name, "numPartitions": -1, "replicationFactor": -1, "assignments": assignments}]})
    };
    survey.call(role, "an unknown broker", "CreateTopics", assigned(&name, &[replicas[0], UNKNOWN_BROKER]));
    if survey.roles().contains(&Role::FirstKilled) {
        let name = survey.name(&format!("down by {role}"));
        survey.call(role, "only a broker that is down", "CreateTopics", assigned(&name, &replicas[2..]));
    }
    survey.call(role, "a topic", "CreateTopics", assigned(&name, &replicas));
    survey.await_leader(&name, Role::Leader, survey.live_roles().len());
    survey.call(role, "an existing topic", "CreateTopics", assigned(&name, &replicas));
    for length in 1..=3 {
        let topic = json!({"name": name, "count": 2, "assignments": [{"brokerIds": replicas[..length]}]});
        let request = json!({"topics": [topic], "timeoutMs": 15000, "validateOnly": length < 3});
        survey.call(role, &format!("{length} of 3 replicas"), "CreatePartitions", request);
    }
    survey.await_everywhere("a new partition", "Metadata", &metadata_request(&name), |response| {
        let partitions = &response["topics"][0]["partitions"];
        count(partitions) == 2 && (0..2).all(|index| partitions[index]["leaderId"] == replicas[0])
    });
    survey.barrier();
    let created = format!("a topic that {role} has changed");
    survey.call_all_in(6, &created, "Metadata", metadata_request(&name));
    let configs = json!([{"name": "segment.ms", "value": "3600000"}]);
    let resources = json!([{"resourceType": TOPIC, "resourceName": name, "configs": configs}]);
    change(survey, role, "a topic", "AlterConfigs", json!({"resources": resources}));
    survey.describe(&created, "DescribeConfigs", describe_configs(TOPIC, &name, "segment.ms"));
    change(
        survey,
        role,
        "a topic",
        "IncrementalAlterConfigs",
        set_config(TOPIC, &name, "min.insync.replicas", Some("2")),
    );
    survey.call_all(&created, "DescribeConfigs", describe_configs(TOPIC, &name, "max.message.bytes"));
    change(survey, role, "a topic", "DeleteTopics", delete_topic(&name));
    survey.call_all(&format!("a topic that {role} has deleted"), "Metadata", metadata_request(&name));
}

fn broker_configs(survey: &mut Survey, role: Role) {
    const KEY: &str = "log.cleaner.delete.retention.ms";
    let api = "IncrementalAlterConfigs";
    for owner in survey.roles() {
        let (whose, id) =
            (if owner == role { "its own" } else { "another broker's" }, survey.id(owner).to_string());
        let replace = json!({"resources": [{"resourceType": BROKER, "resourceName": id, "configs": []}]});
        for (what, api, mut request) in [
            ("keys", "AlterConfigs", replace),
            ("key", api, set_config(BROKER, &id, KEY, Some("1000000"))),
            ("logger", api, set_config(BROKER_LOGGER, &id, "root", Some("WARN"))),
        ] {
            request["validateOnly"] = json!(true);
            survey.call(role, &format!("{whose} {what}"), api, request);
        }
    }
    let id = survey.id(role).to_string();
    change(survey, role, "a key is set", api, set_config(BROKER, &id, KEY, Some("1000000")));
    survey.call_all(&format!("a key of {role}"), "DescribeConfigs", describe_configs(BROKER, &id, KEY));
    survey.call(role, "a key is deleted", api, set_config(BROKER, &id, KEY, None));
    change(survey, role, "a default of all brokers", api, set_config(BROKER, "", KEY, Some("2000000")));
    survey.call_all(
        &format!("a default that {role} has set"),
        "DescribeConfigs",
        describe_configs(BROKER, "", KEY),
    );
    change(survey, role, "a default is deleted", api, set_config(BROKER, "", KEY, None));
    let types = json!({"resourceTypes": [BROKER, BROKER_LOGGER, CLIENT_METRICS]});
    survey.call(role, "brokers and loggers", "ListConfigResources", types);
}

fn access(survey: &mut Survey, role: Role) {
    let (user, what) = (survey.name(&format!("user by {role}")), format!("a user that {role} has changed"));
    let acl = json!({"resourceType": TOPIC, "resourceName": "any", "principal": format!("User:{user}"), "host": "*",
        "operation": 3, "permissionType": 3});
    let filter = json!({"resourceTypeFilter": 1, "resourceNameFilter": null, "patternTypeFilter": 1,
        "principalFilter": format!("User:{user}"), "hostFilter": null, "operation": 1, "permissionType": 1});
    let credential = json!({"name": user, "mechanism": 1, "iterations": 4096, "salt": "0123456789abcdef",
        "saltedPassword": "0123456789abcdef0123456789abcdef"});
    let quota = json!({"entity": [{"entityType": "user", "entityName": user}], "ops": [{"key": "consumer_byte_rate", "value": 1e6}]});
    survey.call(role, "a user", "CreateAcls", json!({"creations": [acl]}));
    survey.call(role, "a user", "AlterUserScramCredentials", json!({"upsertions": [credential]}));
    change(survey, role, "a user", "AlterClientQuotas", json!({"entries": [quota]}));
    survey.describe(&what, "DescribeAcls", filter.clone());
    survey.describe(&what, "DescribeUserScramCredentials", json!({"users": [{"name": user}]}));
    let components = json!([{"entityType": "user", "matchType": 0, "match": user}]);
    survey.describe(&what, "DescribeClientQuotas", json!({"components": components}));
    change(survey, role, "a user", "DeleteAcls", json!({"filters": [filter]}));
    survey.call_all(&format!("ACLs that {role} has deleted"), "DescribeAcls", filter);
}

fn tokens(survey: &mut Survey, role: Role) {
    const LIFETIME_MS: i64 = 1_800_000;
    let create =
        json!({"ownerPrincipalType": null, "ownerPrincipalName": null, "maxLifetimeMs": LIFETIME_MS});
    let created = change(survey, role, "a token", "CreateDelegationToken", create);
    // The reader shows bytes as hex.
    let hex = created["hmac"].as_str().expect("an HMAC");
    let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex");
    let hmac: Vec<_> = (0..hex.len()).step_by(2).map(byte).collect();
    survey.describe(
        &format!("a token that {role} has created"),
        "DescribeDelegationToken",
        json!({"owners": null}),
    );
    survey.call(role, "a token", "RenewDelegationToken", json!({"hmac": hmac, "renewPeriodMs": LIFETIME_MS}));
    change(survey, role, "a token", "ExpireDelegationToken", json!({"hmac": hmac, "expiryTimePeriodMs": -1}));
}

pub(crate) fn reassign(topic: &str, replicas: Option<&[i64]>) -> Value {
    json!({"topics": [{"name": topic, "partitions": [{"partitionIndex": 0, "replicas": replicas}]}]})
}

/// Waits until no partition is being reassigned.
pub(crate) fn await_reassignments(survey: &mut Survey) {
    await_state("the end of all reassignments", || {
        let response = survey.at(Role::Controller).prepare("ListPartitionReassignments", 0, json!({}));
        if response["errorCode"] == "NONE" && count(&response["topics"]) == 0 {
            Ok(())
        } else {
            Err(response)
        }
    });
    survey.barrier();
}

fn reassignments(survey: &mut Survey, role: Role) {
    let api = "AlterPartitionReassignments";
    let topic = survey.topic(&format!("reassigned by {role}"), &[Role::Leader]);
    survey.at(Role::Leader).append(&topic, 0, &["a"]);
    survey.call(role, "an unknown broker", api, reassign(&topic, Some(&[UNKNOWN_BROKER])));
    survey.call(role, "nothing to cancel", api, reassign(&topic, None));
    let mut more = reassign(&topic, Some(&survey.ids(&survey.roles())));
    more["allowReplicationFactorChange"] = json!(false);
    survey.call(role, "a forbidden change of the factor", api, more);
    survey.call(role, "another broker", api, reassign(&topic, Some(&[survey.id(Role::Controller)])));
    await_reassignments(survey);
    survey.await_leader(&topic, Role::Controller, 1);
    survey.call(role, "nothing is moving", "ListPartitionReassignments", json!({}));
    survey.call_all(&format!("a partition that {role} has moved"), "Metadata", metadata_request(&topic));
    if survey.roles().contains(&Role::FirstKilled) {
        let what = "to a broker that is down";
        change(survey, role, what, api, reassign(&topic, Some(&[survey.id(Role::FirstKilled)])));
        survey.call(role, what, "ListPartitionReassignments", json!({}));
        survey.call_all(
            &format!("a partition that {role} moves {what}"),
            "Metadata",
            metadata_request(&topic),
        );
        change(survey, role, "a cancellation", api, reassign(&topic, None));
        await_reassignments(survey);
    }
}
