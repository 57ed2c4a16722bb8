//! Versions, metadata, the cluster.

use serde_json::{Value, json};

use super::UNKNOWN_ID;
use crate::run::Run;

/// Runs all rows of this module.
pub(crate) fn rows(run: &mut Run) {
    versions(run);
    expected_broker(run);
    metadata(run);
    automatic(run);
    quorum(run);
    cluster(run);
}

fn versions(run: &mut Run) {
    let client =
        |name: &str, version: &str| json!({"clientSoftwareName": name, "clientSoftwareVersion": version});
    run.call("a bad name", "ApiVersions", 3..=5, client("a b", "1"));
    run.call("an empty name", "ApiVersions", 3..=5, client("", "1"));
    run.call("an empty version", "ApiVersions", 3..=5, client("a", ""));
    run.call("a version of letters", "ApiVersions", 3, client("a", "one.two-three"));
    run.call("a version with a space", "ApiVersions", 3, client("a", "1 2"));
    for version in [6, 99, i16::MAX, -1] {
        run.call("an unknown version", "ApiVersions", version, client("a", "1"));
    }
    run.call("an unknown version", "Metadata", 99, json!({}));
    run.call("an old version", "Fetch", 3, json!({}));
    run.call("a name that ends in a dash", "ApiVersions", 3, client("a-", "1"));
}

/// KIP-1242. Only the error is compared: other rows compare the list of APIs.
fn expected_broker(run: &mut Run) {
    let cluster = run.prepare("DescribeCluster", 1, json!({}))["clusterId"].clone();
    for (row, cluster_id, node_id) in [
        ("no broker is expected", Value::Null, -1),
        ("this broker", cluster.clone(), 1),
        ("another broker", cluster.clone(), 2),
        ("a negative broker", cluster.clone(), -2),
        ("another cluster", json!("another"), 1),
        ("an empty cluster id", json!(""), 1),
        ("a cluster without a broker", cluster, -1),
        ("a broker without a cluster", Value::Null, 1),
    ] {
        let request = json!({
            "clientSoftwareName": "a", "clientSoftwareVersion": "1", "clusterId": cluster_id, "nodeId": node_id,
        });
        let code = run.prepare("ApiVersions", 5, request.clone())["errorCode"].clone();
        run.keep(format!("ApiVersions v5: {row}"), request, "ApiVersions", json!({"errorCode": code}));
    }
}

fn metadata(run: &mut Run) {
    let topic = run.topic("metadata", 2);
    let id = run.id(&topic);
    let absent = run.name("absent");
    let by_name = |names: &[&str]| {
        let topics: Vec<_> = names.iter().map(|name| json!({"name": name})).collect();
        json!({"topics": topics, "allowAutoTopicCreation": false})
    };
    run.call("a topic", "Metadata", .., by_name(&[&topic]));
    run.call("an unknown topic", "Metadata", 4..=13, by_name(&[&absent]));
    run.call("no topics", "Metadata", 1..=13, json!({"topics": [], "allowAutoTopicCreation": false}));
    run.call("a topic twice", "Metadata", 12, by_name(&[&topic, &topic]));
    let long = "x".repeat(250);
    for (row, name) in [
        ("an empty name", ""),
        ("one dot", "."),
        ("two dots", ".."),
        ("a path", "../x"),
        ("a space", "a b"),
        ("250 characters", long.as_str()),
    ] {
        run.call(row, "Metadata", 4, by_name(&[name]));
        run.call(row, "Metadata", 12, by_name(&[name]));
    }
    for (row, name) in
        [("one dot, to be made", "."), ("a space, to be made", "a b"), ("an empty name, to be made", "")]
    {
        run.call(row, "Metadata", 12, json!({"topics": [{"name": name}]}));
        run.call(row, "Metadata", 1, json!({"topics": [{"name": name}]}));
    }
    run.call("by id", "Metadata", 12..=13, json!({"topics": [{"topicId": id, "name": null}]}));
    run.call(
        "an unknown id",
        "Metadata",
        12..=13,
        json!({"topics": [{"topicId": UNKNOWN_ID, "name": null}]}),
    );
    run.call("a name and an id", "Metadata", 12, json!({"topics": [{"topicId": id, "name": topic}]}));
    run.call("neither name nor id", "Metadata", 12, json!({"topics": [{"name": null}]}));
    run.call(
        "an id before ids were",
        "Metadata",
        10..=11,
        json!({"topics": [{"topicId": id, "name": topic}]}),
    );
    run.call(
        "what is authorized",
        "Metadata",
        8..=13,
        json!({"topics": [{"name": topic}], "includeTopicAuthorizedOperations": true}),
    );
    run.call(
        "what is authorized in the cluster",
        "Metadata",
        8..=10,
        json!({"topics": [], "includeClusterAuthorizedOperations": true}),
    );
    run.delete(&topic);
    run.call("a deleted topic", "Metadata", 4..=13, by_name(&[&topic]));
    run.call(
        "the id of a deleted topic",
        "Metadata",
        12..=13,
        json!({"topics": [{"topicId": id, "name": null}]}),
    );
}

/// A topic that a client requests is made.
fn automatic(run: &mut Run) {
    for version in [1, 4, 8, 12, 13] {
        let name = run.name(&format!("automatic-{version}"));
        let request = json!({"topics": [{"name": name}], "allowAutoTopicCreation": true});
        run.call("a topic to be made", "Metadata", version, request.clone());
        run.settle(&name);
        run.call("a topic that was made", "Metadata", version, request);
    }
    let (topic, fresh) = (run.topic("automatic", 1), run.name("automatic-fresh"));
    let both = json!({"topics": [{"name": topic}, {"name": fresh}], "allowAutoTopicCreation": true});
    run.call("one to be made beside one that is there", "Metadata", 12, both);
    run.settle(&fresh);
}

fn quorum(run: &mut Run) {
    let of = |topic: &str, partitions: &[i32]| {
        let partitions: Vec<_> = partitions.iter().map(|index| json!({"partitionIndex": index})).collect();
        json!({"topics": [{"topicName": topic, "partitions": partitions}]})
    };
    run.call("the metadata", "DescribeQuorum", .., of("__cluster_metadata", &[0]));
    run.call("another partition", "DescribeQuorum", .., of("__cluster_metadata", &[1]));
    run.call("no partitions", "DescribeQuorum", 2, of("__cluster_metadata", &[]));
    run.call("a partition twice", "DescribeQuorum", 2, of("__cluster_metadata", &[0, 0]));
    run.call("two partitions", "DescribeQuorum", 2, of("__cluster_metadata", &[0, 1]));
    run.call("another topic", "DescribeQuorum", .., of("t", &[0]));
    run.call("nothing", "DescribeQuorum", .., json!({"topics": []}));
}

fn cluster(run: &mut Run) {
    run.call("the cluster", "DescribeCluster", .., json!({}));
    run.call(
        "the cluster and its operations",
        "DescribeCluster",
        ..,
        json!({"includeClusterAuthorizedOperations": true}),
    );
    run.call("its controllers", "DescribeCluster", 1..=2, json!({"endpointType": 2}));
    run.call("endpoints of no type", "DescribeCluster", 1..=2, json!({"endpointType": 3}));
    run.call("fenced brokers too", "DescribeCluster", 2, json!({"includeFencedBrokers": true}));
}
