//! The APIs that describe log directories, quotas and reassignments; and elections, which change nothing.

use serde_json::{Value, json};

use crate::run::Run;

/// Runs all rows of this module.
pub(crate) fn rows(run: &mut Run) {
    folders(run);
    altered_folders(run);
    quotas(run);
    altered_quotas(run);
    reassignments(run);
    elections(run);
    features(run);
}

fn features(run: &mut Run) {
    let update = |feature: &str, level: i16, kind: i8| {
        json!({"timeoutMs": 5000, "validateOnly": true,
            "featureUpdates": [{"feature": feature, "maxVersionLevel": level, "upgradeType": kind}]})
    };
    for (row, feature, level, kind) in [
        ("the same level", "transaction.version", 2, 1),
        ("a lower level", "transaction.version", 1, 1),
        ("a lower level, safely", "transaction.version", 1, 2),
        ("a higher level", "transaction.version", 9, 1),
        ("a negative level", "transaction.version", -1, 1),
        ("an unknown feature", "no.such", 1, 1),
        ("an unknown kind", "transaction.version", 1, 7),
    ] {
        run.call(row, "UpdateFeatures", 1..=2, update(feature, level, kind));
    }
    run.call(
        "nothing",
        "UpdateFeatures",
        1..=2,
        json!({"timeoutMs": 5000, "validateOnly": true, "featureUpdates": []}),
    );
}

fn folders(run: &mut Run) {
    let topic = run.topic("folders", 2);
    run.append(&topic, 0, &["a"]);
    let absent = run.name("absent");
    let of = |name: &str, partitions: Value| json!({"topics": [{"topic": name, "partitions": partitions}]});
    run.call("two partitions", "DescribeLogDirs", .., of(&topic, json!([0, 1])));
    run.call("one of two", "DescribeLogDirs", 4, of(&topic, json!([0])));
    run.call("a partition out of range", "DescribeLogDirs", .., of(&topic, json!([7])));
    run.call("a negative partition", "DescribeLogDirs", 4, of(&topic, json!([-1])));
    run.call("no partitions", "DescribeLogDirs", 4, of(&topic, json!([])));
    run.call("an unknown topic", "DescribeLogDirs", .., of(&absent, json!([0])));
    run.call("no topics", "DescribeLogDirs", .., json!({"topics": []}));
}

fn altered_folders(run: &mut Run) {
    let (topic, absent) = (run.topic("altered-folders", 2), run.name("absent"));
    let described = run.prepare("DescribeLogDirs", 4, json!({"topics": null}));
    let own = described["results"][0]["logDir"].as_str().expect("a folder");
    let to = |path: &str, name: &str, partitions: &[i32]| json!({"path": path, "topics": [{"name": name, "partitions": partitions}]});
    for (row, dirs) in [
        ("its own folder", vec![to(own, &topic, &[0, 1])]),
        ("an unknown folder", vec![to("/absent", &topic, &[0])]),
        ("an empty path", vec![to("", &topic, &[0])]),
        ("an unknown topic", vec![to(own, &absent, &[0])]),
        ("an unknown topic and folder", vec![to("/absent", &absent, &[0])]),
        ("partitions out of range", vec![to(own, &topic, &[7, -1])]),
        ("a partition twice", vec![to(own, &topic, &[0, 0])]),
        ("a partition in two folders", vec![to("/absent", &topic, &[0, 1]), to(own, &topic, &[0])]),
        ("no partitions", vec![to(own, &topic, &[])]),
        ("no folders", vec![]),
    ] {
        run.call(row, "AlterReplicaLogDirs", .., json!({"dirs": dirs}));
    }
}

fn quotas(run: &mut Run) {
    let of = |components: Value, strict: bool| json!({"components": components, "strict": strict});
    let entity =
        |kind: &str, exact: i8, name: Value| json!({"entityType": kind, "matchType": exact, "match": name});
    run.call("all", "DescribeClientQuotas", .., of(json!([]), false));
    run.call("a user", "DescribeClientQuotas", .., of(json!([entity("user", 0, json!("u"))]), false));
    run.call(
        "the default user",
        "DescribeClientQuotas",
        ..,
        of(json!([entity("user", 1, Value::Null)]), true),
    );
    run.call(
        "any client",
        "DescribeClientQuotas",
        ..,
        of(json!([entity("client-id", 2, Value::Null)]), false),
    );
    run.call("no type", "DescribeClientQuotas", .., of(json!([entity("", 0, json!("u"))]), false));
    run.call(
        "an unknown type",
        "DescribeClientQuotas",
        ..,
        of(json!([entity("nobody", 0, json!("u"))]), false),
    );
    run.call(
        "an unknown match",
        "DescribeClientQuotas",
        ..,
        of(json!([entity("user", 7, json!("u"))]), false),
    );
    run.call(
        "a name without a name",
        "DescribeClientQuotas",
        ..,
        of(json!([entity("user", 0, Value::Null)]), false),
    );
    run.call(
        "the default with a name",
        "DescribeClientQuotas",
        ..,
        of(json!([entity("user", 1, json!("u"))]), false),
    );
    run.call(
        "any with a name",
        "DescribeClientQuotas",
        ..,
        of(json!([entity("user", 2, json!("u"))]), false),
    );
    let twice = json!([entity("user", 0, json!("a")), entity("user", 0, json!("b"))]);
    run.call("a type twice", "DescribeClientQuotas", .., of(twice, false));
    let ip = json!([entity("user", 0, json!("a")), entity("ip", 0, json!("1.2.3.4"))]);
    run.call("a user and an address", "DescribeClientQuotas", .., of(ip, false));
}

fn altered_quotas(run: &mut Run) {
    let (user, client) = (run.name("limited"), run.name("client"));
    let entity = |user: Value, client: Value| {
        let part = |kind: &str, name: Value| json!({"entityType": kind, "entityName": name});
        let given =
            [("user", user), ("client-id", client)].into_iter().filter(|(_, name)| *name != json!(false));
        given.map(|(kind, name)| part(kind, name)).collect::<Vec<_>>()
    };
    let set = |entity: Vec<Value>, ops: Value| json!({"entries": [{"entity": entity, "ops": ops}], "validateOnly": false});
    let op = |key: &str, value: f64, remove: bool| json!({"key": key, "value": value, "remove": remove});
    let alter = "AlterClientQuotas";
    let of_user = || entity(json!(user), json!(false));
    run.call(
        "a user",
        alter,
        ..,
        set(of_user(), json!([op("producer_byte_rate", 1e9, false), op("request_percentage", 150.5, false)])),
    );
    run.call(
        "a user and a client",
        alter,
        ..,
        set(entity(json!(user), json!(client)), json!([op("consumer_byte_rate", 1e9, false)])),
    );
    run.call("a quota that is none", alter, .., set(of_user(), json!([op("bytes", 1.0, false)])));
    run.call("nobody", alter, .., set(vec![], json!([op("producer_byte_rate", 1.0, false)])));
    run.call(
        "an empty name",
        alter,
        ..,
        set(entity(json!(""), json!(false)), json!([op("producer_byte_rate", 1.0, false)])),
    );
    run.call(
        "a fraction of a byte",
        alter,
        ..,
        set(of_user(), json!([op("producer_byte_rate", 1.5, false)])),
    );
    let at = |name: Value| vec![json!({"entityType": "ip", "entityName": name})];
    for (row, owner, key, rate) in [
        ("an address", at(json!("10.1.2.3")), "connection_creation_rate", 5000.0),
        ("each address", at(Value::Null), "connection_creation_rate", 6000.0),
        ("an address that is none", at(json!("not an address")), "connection_creation_rate", 5.0),
        ("a fraction of a connection", at(json!("10.1.2.3")), "connection_creation_rate", 5.5),
        ("bytes of an address", at(json!("10.1.2.3")), "producer_byte_rate", 5.0),
        ("connections of a user", of_user(), "connection_creation_rate", 5.0),
        (
            "an address and a user",
            [at(json!("10.1.2.3")), of_user()].concat(),
            "connection_creation_rate",
            5.0,
        ),
    ] {
        run.call(row, alter, .., set(owner, json!([op(key, rate, false)])));
    }
    let find = |exact: Vec<Value>, strict: bool| json!({"components": exact, "strict": strict});
    let addresses = || find(vec![json!({"entityType": "ip", "matchType": 2, "match": null})], true);
    run.until("DescribeClientQuotas", 1, addresses(), |response| {
        response["entries"].as_array().map_or(0, Vec::len) == 2
    });
    run.call("addresses", "DescribeClientQuotas", .., addresses());
    for owner in [at(json!("10.1.2.3")), at(Value::Null)] {
        run.prepare(alter, 1, set(owner, json!([op("connection_creation_rate", 0.0, true)])));
    }
    let named = |kind: &str, name: &str| json!({"entityType": kind, "matchType": 0, "match": name});
    let entries = |response: &Value| response["entries"].as_array().map_or(0, Vec::len);
    let of_limited = || find(vec![named("user", &user)], false);
    run.until("DescribeClientQuotas", 1, of_limited(), |response| entries(response) == 2);
    run.call("the limited user", "DescribeClientQuotas", .., find(vec![named("user", &user)], false));
    run.call("the limited user alone", "DescribeClientQuotas", .., find(vec![named("user", &user)], true));
    run.call(
        "the limited client",
        "DescribeClientQuotas",
        ..,
        find(vec![named("client-id", &client)], false),
    );
    run.call(
        "a quota goes",
        alter,
        ..,
        set(of_user(), json!([op("producer_byte_rate", 0.0, true), op("request_percentage", 0.0, true)])),
    );
    run.until("DescribeClientQuotas", 1, of_limited(), |response| entries(response) == 1);
    run.call("the user without a quota", "DescribeClientQuotas", .., find(vec![named("user", &user)], true));
    run.prepare(
        alter,
        1,
        set(entity(json!(user), json!(client)), json!([op("consumer_byte_rate", 0.0, true)])),
    );
}

fn elections(run: &mut Run) {
    let topic = run.topic("elections", 2);
    let absent = run.name("absent");
    let of =
        |kind: i8, topics: Value| json!({"electionType": kind, "topicPartitions": topics, "timeoutMs": 5000});
    let one = |name: &str, partitions: Value| json!([{"topic": name, "partitions": partitions}]);
    run.call("the preferred leader", "ElectLeaders", .., of(0, one(&topic, json!([0, 1]))));
    run.call("any leader", "ElectLeaders", 2, of(1, one(&topic, json!([0]))));
    run.call("a partition out of range", "ElectLeaders", 2, of(0, one(&topic, json!([9]))));
    run.call("an unknown topic", "ElectLeaders", 2, of(0, one(&absent, json!([0]))));
    run.call("no topics", "ElectLeaders", 2, of(0, json!([])));
    run.call("an unknown broker", "UnregisterBroker", 0, json!({"brokerId": 77}));
}

fn reassignments(run: &mut Run) {
    let topic = run.topic("reassigned", 1);
    let absent = run.name("absent");
    let alter = |name: &str, index: i32, replicas: Value| {
        let partitions = json!([{"partitionIndex": index, "replicas": replicas}]);
        json!({"timeoutMs": 5000, "topics": [{"name": name, "partitions": partitions}]})
    };
    let api = "AlterPartitionReassignments";
    run.call("to the only broker", api, .., alter(&topic, 0, json!([1])));
    run.call("to an unknown broker", api, .., alter(&topic, 0, json!([77])));
    run.call("to the same broker twice", api, .., alter(&topic, 0, json!([1, 1])));
    run.call("to nobody", api, .., alter(&topic, 0, json!([])));
    run.call("nothing to cancel", api, .., alter(&topic, 0, Value::Null));
    run.call("an unknown partition", api, .., alter(&topic, 9, json!([1])));
    run.call("an unknown topic", api, .., alter(&absent, 0, json!([1])));
    let of = |topics: Value| json!({"timeoutMs": 5000, "topics": topics});
    run.call("all", "ListPartitionReassignments", 0, of(Value::Null));
    run.call("none", "ListPartitionReassignments", 0, of(json!([])));
    run.call(
        "a topic",
        "ListPartitionReassignments",
        0,
        of(json!([{"name": topic, "partitionIndexes": [0]}])),
    );
    run.call(
        "a partition out of range",
        "ListPartitionReassignments",
        0,
        of(json!([{"name": topic, "partitionIndexes": [9]}])),
    );
    run.call(
        "an unknown topic",
        "ListPartitionReassignments",
        0,
        of(json!([{"name": absent, "partitionIndexes": [0]}])),
    );
}
