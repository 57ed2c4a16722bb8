//! The table of authorization: users who may do one thing each call every API, of Apache Kafka with its `StandardAuthorizer` and of
//! Klamm. The comparison covers denials, omitted resources, and the authorized operations in the responses.

use std::fs;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use klamm_conformance::{Server, TempDir, run_klamm};
use klamm_records::{BatchBuilder, Codec, Compression};
use klamm_security::{CLUSTER, Operation, ResourceType};
use klamm_testing::eventually;
use serde_json::{Value, json};

use crate::run::{Responses, Run};

/// A user who may do one thing; None for one who may do nothing.
pub(crate) type Grant = Option<(ResourceType, Operation)>;

/// One for each operation of each resource.
pub(crate) fn grants() -> Vec<Grant> {
    use Operation::{
        All, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite,
        Read, Write,
    };
    let all: [(ResourceType, &[Operation]); 4] = [
        (
            ResourceType::Topic,
            &[All, Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
        ),
        (ResourceType::Group, &[All, Read, Delete, Describe]),
        (
            ResourceType::Cluster,
            &[All, Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite],
        ),
        (ResourceType::TransactionalId, &[All, Describe, Write]),
    ];
    let some =
        all.iter().flat_map(|(resource, operations)| operations.iter().map(|one| Some((*resource, *one))));
    [None].into_iter().chain(some).collect()
}

fn user(grant: Grant) -> String {
    grant.map_or("nothing".to_owned(), |(resource, operation)| {
        format!("{}-{}", resource.name(), operation.name()).to_lowercase()
    })
}

/// Apache Kafka with its authorizer; it ends with its value.
pub(crate) struct Kafka {
    pub(crate) address: String,
    folder: TempDir,
}

impl Kafka {
    /// Starts it. The users' passwords are their names.
    pub(crate) fn start() -> Self {
        let users: String =
            grants().into_iter().map(|grant| format!(" user_{0}=\"{0}\"", user(grant))).collect();
        let properties = secured_properties(&users);
        let folder = TempDir::new();
        let started = script(&folder)
            .arg("start")
            .env("KLAMM_ORACLE_PROPERTIES", properties)
            .output()
            .expect("a shell");
        assert!(started.status.success(), "{}", String::from_utf8_lossy(&started.stderr));
        Self { address: String::from_utf8_lossy(&started.stdout).trim().to_owned(), folder }
    }
}

/// Returns Kafka's configuration for logins by PLAIN and for ACLs. `users` has the JAAS options of the users besides `admin`.
pub(crate) fn secured_properties(users: &str) -> String {
    format!(
        "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n\
         inter.broker.listener.name=PLAINTEXT\nsasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
         listener.name.plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
         username=\"admin\" password=\"admin\" user_admin=\"admin\"{users};\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:admin;User:ANONYMOUS\ndelegation.token.secret.key=secret\n"
    )
}

/// Returns the command that controls the Apache Kafka in `folder`.
pub(crate) fn script(folder: &TempDir) -> Command {
    let mut command = Command::new(klamm_testing::in_repository("testing/conformance/oracle/kafka"));
    command.env("KLAMM_ORACLE_DIR", folder.file("kafka"));
    command
}

impl Drop for Kafka {
    fn drop(&mut self) {
        let _ = script(&self.folder).arg("stop").status();
        let _ = fs::remove_dir_all(self.folder.path());
    }
}

/// The same of Klamm.
pub(crate) fn klamm() -> Server {
    let admin = ["-c", "sasl.first.user=admin:admin", "-c", "node.id=1"];
    let server = Server::start_on("SASL_PLAINTEXT://127.0.0.1:0", &admin);
    for name in grants().into_iter().map(user) {
        let words = ["user", "set", &name, "--password", &name, "--as", "admin:admin", "-b", server.addr()];
        let made = run_klamm(&words, &[]);
        assert!(made.status.success(), "{}", made.stderr);
    }
    server
}

/// Sends every request as every user.
pub(crate) fn call(address: &str, suffix: &str, responses: Responses) {
    let mut run = Run::logged_in(address, suffix, responses, "admin");
    let topic = run.topic("secret", 1);
    run.append(&topic, 0, &["a"]);
    let rules: Vec<_> = grants()
        .into_iter()
        .filter_map(|grant| Some((user(grant), grant?)))
        .map(|(user, (resource, operation))| {
            let is_cluster = resource == ResourceType::Cluster;
            json!({
                "resourceType": resource.code(), "resourceName": if is_cluster { CLUSTER } else { "secret" },
                "resourcePatternType": if is_cluster { 3 } else { 4 }, "principal": format!("User:{user}"),
                "host": "*", "operation": operation.code(), "permissionType": 3,
            })
        })
        .collect();
    let made = run.prepare("CreateAcls", 3, json!({"creations": rules}));
    assert!(
        made["results"].as_array().expect("results").iter().all(|one| one["errorCode"] == "NONE"),
        "{made}"
    );
    let any = json!({"resourceTypeFilter": 1, "resourceNameFilter": null, "patternTypeFilter": 1,
        "principalFilter": null, "hostFilter": null, "operation": 1, "permissionType": 1});
    eventually(|| {
        let reported = run.prepare("DescribeAcls", 3, any.clone());
        let known = reported["resources"].as_array().expect("resources");
        let count: usize = known.iter().map(|one| one["acls"].as_array().map_or(0, Vec::len)).sum();
        if count == rules.len() { Ok(()) } else { Err(reported) }
    });
    // Kafka makes a topic for the offsets of groups, and one for transactions, when somebody needs them first.
    let id = run.name("secret");
    for kind in [0, 1] {
        run.prepare("FindCoordinator", 4, json!({"keyType": kind, "coordinatorKeys": [id]}));
    }
    run.prepare("OffsetFetch", 8, json!({"groups": [{"groupId": id, "topics": null}]}));
    run.prepare("InitProducerId", 4, json!({"transactionalId": id, "transactionTimeoutMs": 60000}));
    let start = json!([{"topicName": topic, "partitions": [{"partitionIndex": 0, "startOffset": 0}]}]);
    let create = json!({"groupId": run.name("secret-share"), "topics": start});
    run.until("AlterShareGroupOffsets", 0, create, |response| {
        response["responses"][0]["partitions"][0]["errorCode"] == "NONE"
    });
    for grant in grants() {
        // Again for each user, so that no session expires.
        run.log_in("admin");
        join_consumer_group(&mut run, "secret-idle", &[]);
        join_consumer_group(&mut run, "secret-reading", &[topic.as_str()]);
        let name = user(grant);
        run.log_in(&name);
        for (api, version, request) in requests(&run, &topic) {
            let response = run.prepare(api, version, request.clone());
            run.keep(format!("{api} v{version}: {name}"), request, api, verdict(response));
        }
    }
}

/// Joins as the group's only member, or joins again.
fn join_consumer_group(run: &mut Run, group: &str, topics: &[&str]) {
    let request = json!({"groupId": run.name(group), "memberId": "m", "memberEpoch": 0, "rebalanceTimeoutMs": 60000,
        "subscribedTopicNames": topics, "topicPartitions": []});
    run.until("ConsumerGroupHeartbeat", 1, request, |response| {
        response["assignment"]["topicPartitions"]
            .as_array()
            .is_some_and(|assigned| assigned.len() == topics.len())
    });
}

/// Reduces a response to the parts that show authorization: its codes, the remaining items of its lists, and the bits of operations.
fn verdict(response: Value) -> Value {
    match response {
        Value::Object(fields) => {
            let kept = fields.into_iter().filter_map(|(name, value)| match &value {
                _ if name == "records" => None,
                Value::Array(_) | Value::Object(_) => {
                    Some((name, verdict(value))).filter(|(_, kept)| *kept != json!([]) && *kept != json!({}))
                }
                Value::String(code) if name.to_lowercase().ends_with("errorcode") => {
                    let is_denied = code.ends_with("AUTHORIZATION_FAILED");
                    Some((name, if is_denied { value } else { json!("may") }))
                }
                Value::Number(_) if name.ends_with("uthorizedOperations") => Some((name, value)),
                _ => None,
            });
            kept.collect::<serde_json::Map<_, _>>().into()
        }
        Value::Array(items) => items.into_iter().map(verdict).filter(|item| *item != json!({})).collect(),
        closed => closed,
    }
}

fn transactional_batch() -> Vec<u8> {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis();
    let mut batch = BatchBuilder::new(Compression::of(Codec::None)).producer(999_999, 0, 0).transactional();
    batch.push(now_ms as i64, None, Some(b"v"), &[]);
    batch.build().expect("a batch").to_vec()
}

/// Requests that change nothing, about the topic, and about groups and transactional ids that begin as it does.
#[rustfmt::skip]
fn requests(run: &Run, topic: &str) -> Vec<(&'static str, i16, Value)> {
    let (absent, id, topic_id) = (run.name("secret-absent"), run.name("secret"), run.id(topic));
    let produce = |records: Vec<u8>, transactional_id: Value| json!({"transactionalId": transactional_id, "acks": 1, "timeoutMs": 10000,
        "topicData": [{"name": topic, "partitionData": [{"index": 0, "records": records}]}]});
    let member = |more: Value| {
        let mut request = json!({"groupId": id});
        request.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
        request
    };
    let join = json!({"groupId": id, "sessionTimeoutMs": 30000, "rebalanceTimeoutMs": 5000, "memberId": "", "protocolType": "consumer",
        "protocols": [{"name": "range", "metadata": "m"}]});
    let of = |partition: Value, more: Value| {
        let mut request = more;
        request["topics"] = json!([{"name": topic, "partitions": [partition]}]);
        request
    };
    let transaction = |more: Value| {
        let mut request = json!({"transactionalId": id, "producerId": 999_999, "producerEpoch": 0});
        request.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
        request
    };
    let share = run.name("secret-share");
    let session = |epoch: i32, batches: Value| json!({"groupId": share, "memberId": "m", "shareSessionEpoch": epoch,
        "topics": [{"topicId": topic_id, "partitions": [{"partitionIndex": 0, "acknowledgementBatches": batches}]}]});
    let mut share_fetch = session(0, json!([]));
    share_fetch["maxRecords"] = json!(1);
    let begin = |transactional_id: Value| json!({"transactionalId": transactional_id, "transactionTimeoutMs": 60000});
    let marker = json!({"producerId": 999_999, "producerEpoch": 0, "transactionResult": false, "coordinatorEpoch": 0,
        "topics": [{"name": topic, "partitionIndexes": [7]}]});
    let filter = json!({"resourceTypeFilter": 2, "resourceNameFilter": "none", "patternTypeFilter": 3, "principalFilter": null,
        "hostFilter": null, "operation": 1, "permissionType": 1});
    let alter = |kind: i8, name: &str| json!({"validateOnly": true, "resources": [{"resourceType": kind, "resourceName": name, "configs": []}]});
    let describe = |kind: i8, name: &str| json!({"resources": [{"resourceType": kind, "resourceName": name}]});
    let creation = |name: &str| json!({"timeoutMs": 1000, "validateOnly": true, "topics": [{"name": name, "numPartitions": 1, "replicationFactor": 1}]});
    vec![
        ("Produce", 9, produce(klamm_conformance::batch(&["v"]).to_vec(), Value::Null)),
        ("Produce", 9, produce(transactional_batch(), json!(id))),
        ("Fetch", 12, json!({"maxWaitMs": 0, "minBytes": 0, "maxBytes": 1000, "topics": [{"topic": topic, "partitions": [{"partition": 0, "partitionMaxBytes": 1000}]}]})),
        ("Fetch", 12, json!({"maxWaitMs": 0, "minBytes": 0, "maxBytes": 1000, "topics": [{"topic": absent, "partitions": [{"partition": 0, "partitionMaxBytes": 1000}]}]})),
        ("ListOffsets", 7, of(json!({"partitionIndex": 0, "timestamp": -1}), json!({"replicaId": -1}))),
        ("Metadata", 10, json!({"topics": null, "includeTopicAuthorizedOperations": true, "includeClusterAuthorizedOperations": true})),
        ("Metadata", 12, json!({"topics": [{"name": topic}, {"name": absent}], "allowAutoTopicCreation": false, "includeTopicAuthorizedOperations": true})),
        ("Metadata", 12, json!({"topics": [{"name": null, "topicId": topic_id}], "allowAutoTopicCreation": false})),
        ("OffsetCommit", 8, of(json!({"partitionIndex": 0, "committedOffset": 0}), json!({"groupId": id, "generationIdOrMemberEpoch": -1}))),
        ("OffsetFetch", 8, json!({"groups": [{"groupId": id, "topics": [{"name": topic, "partitionIndexes": [0]}]}]})),
        ("FindCoordinator", 4, json!({"keyType": 0, "coordinatorKeys": [id]})),
        ("FindCoordinator", 4, json!({"keyType": 1, "coordinatorKeys": [id]})),
        ("JoinGroup", 9, join),
        ("Heartbeat", 4, member(json!({"generationId": 1, "memberId": "m"}))),
        ("LeaveGroup", 5, member(json!({"members": [{"memberId": "m"}]}))),
        ("SyncGroup", 5, member(json!({"generationId": 1, "memberId": "m", "protocolType": "consumer", "protocolName": "range"}))),
        ("DescribeGroups", 5, json!({"groups": [id], "includeAuthorizedOperations": true})),
        ("ConsumerGroupHeartbeat", 1, member(json!({"memberId": "m", "memberEpoch": 1}))),
        ("ConsumerGroupHeartbeat", 1, member(json!({"memberId": "m", "memberEpoch": 1, "subscribedTopicNames": [topic]}))),
        ("ConsumerGroupDescribe", 1, json!({"groupIds": [id], "includeAuthorizedOperations": true})),
        ("ConsumerGroupDescribe", 1, json!({"groupIds": [run.name("secret-idle")], "includeAuthorizedOperations": true})),
        ("ConsumerGroupDescribe", 1, json!({"groupIds": [run.name("secret-reading")], "includeAuthorizedOperations": true})),
        ("ShareGroupHeartbeat", 1, json!({"groupId": share, "memberId": "m", "memberEpoch": 1})),
        ("ShareGroupHeartbeat", 1, json!({"groupId": share, "memberId": "m", "memberEpoch": 1, "subscribedTopicNames": [topic]})),
        ("ShareGroupDescribe", 1, json!({"groupIds": [share], "includeAuthorizedOperations": true})),
        ("ShareFetch", 2, share_fetch),
        ("ShareAcknowledge", 2, session(-1, json!([{"firstOffset": 0, "lastOffset": 0, "acknowledgeTypes": [1]}]))),
        ("DescribeShareGroupOffsets", 1, json!({"groups": [{"groupId": share, "topics": [{"topicName": topic, "partitions": [0]}]}]})),
        ("DescribeShareGroupOffsets", 1, json!({"groups": [{"groupId": share, "topics": null}]})),
        ("AlterShareGroupOffsets", 0, json!({"groupId": share, "topics": [{"topicName": topic, "partitions": [{"partitionIndex": 0, "startOffset": 0}]}]})),
        ("DeleteShareGroupOffsets", 0, json!({"groupId": share, "topics": [{"topicName": topic}]})),
        ("StreamsGroupHeartbeat", 1, member(json!({"memberId": "m", "memberEpoch": 1}))),
        ("StreamsGroupHeartbeat", 1, member(json!({"memberId": "m", "memberEpoch": 1,
            "topology": {"subtopologies": [{"subtopologyId": "0", "sourceTopics": [topic]}]}}))),
        ("StreamsGroupDescribe", 1, json!({"groupIds": [id]})),
        ("StreamsGroupTopologyDescriptionUpdate", 0, member(json!({"memberId": "m", "topologyDescription": {}}))),
        ("ListGroups", 5, json!({})),
        ("DeleteGroups", 2, json!({"groupsNames": [absent]})),
        ("OffsetDelete", 0, json!({"groupId": absent, "topics": [{"name": topic, "partitions": [{"partitionIndex": 0}]}]})),
        ("CreateTopics", 7, creation(topic)),
        ("CreateTopics", 7, creation(&absent)),
        ("DeleteTopics", 6, json!({"topics": [{"name": absent}], "timeoutMs": 1000})),
        ("DeleteRecords", 2, of(json!({"partitionIndex": 0, "offset": 0}), json!({"timeoutMs": 1000}))),
        ("CreatePartitions", 3, json!({"timeoutMs": 1000, "validateOnly": true, "topics": [{"name": topic, "count": 1, "assignments": null}]})),
        ("InitProducerId", 4, begin(Value::Null)),
        ("InitProducerId", 4, begin(json!(id))),
        ("OffsetForLeaderEpoch", 4, json!({"replicaId": -1, "topics": [{"topic": topic, "partitions": [{"partition": 0, "leaderEpoch": 0}]}]})),
        ("AddPartitionsToTxn", 3, json!({"v3AndBelowTransactionalId": id, "v3AndBelowProducerId": 999_999, "v3AndBelowProducerEpoch": 0,
            "v3AndBelowTopics": [{"name": topic, "partitions": [0]}]})),
        ("AddOffsetsToTxn", 3, transaction(json!({"groupId": id}))),
        ("EndTxn", 3, transaction(json!({"committed": true}))),
        ("TxnOffsetCommit", 3, transaction(json!({"groupId": id, "generationId": -1,
            "topics": [{"name": topic, "partitions": [{"partitionIndex": 0, "committedOffset": 1}]}]}))),
        ("TxnOffsetCommit", 6, transaction(json!({"groupId": id, "generationId": -1,
            "topics": [{"topicId": topic_id, "partitions": [{"partitionIndex": 0, "committedOffset": 1}]}]}))),
        ("WriteTxnMarkers", 1, json!({"markers": [marker]})),
        ("DescribeTransactions", 0, json!({"transactionalIds": [id]})),
        ("ListTransactions", 1, json!({})),
        ("DescribeProducers", 0, json!({"topics": [{"name": topic, "partitionIndexes": [0]}]})),
        ("DescribeAcls", 3, filter.clone()),
        ("DeleteAcls", 3, json!({"filters": [filter]})),
        ("CreateAcls", 3, json!({"creations": [{"resourceType": 2, "resourceName": "", "resourcePatternType": 3, "principal": "User:a",
            "host": "*", "operation": 3, "permissionType": 3}]})),
        ("DescribeConfigs", 4, describe(2, topic)),
        ("DescribeConfigs", 4, describe(4, "1")),
        ("AlterConfigs", 2, alter(2, topic)),
        ("IncrementalAlterConfigs", 1, alter(2, topic)),
        ("IncrementalAlterConfigs", 1, alter(4, "1")),
        ("AlterReplicaLogDirs", 2, json!({"dirs": [{"path": "/absent", "topics": [{"name": topic, "partitions": [0]}]}]})),
        ("DescribeLogDirs", 4, json!({"topics": [{"topic": topic, "partitions": [0]}]})),
        ("ElectLeaders", 2, json!({"electionType": 0, "timeoutMs": 1000, "topicPartitions": [{"topic": topic, "partitions": [0]}]})),
        ("AlterPartitionReassignments", 0, json!({"timeoutMs": 1000, "topics": []})),
        ("ListPartitionReassignments", 0, json!({"timeoutMs": 1000, "topics": null})),
        ("DescribeClientQuotas", 1, json!({"components": [], "strict": false})),
        ("AlterClientQuotas", 1, json!({"validateOnly": true, "entries": [{"entity": [{"entityType": "user", "entityName": "u"}],
            "ops": [{"key": "producer_byte_rate", "value": 1.0, "remove": false}]}]})),
        ("DescribeQuorum", 2, json!({"topics": [{"topicName": "__cluster_metadata", "partitions": [{"partitionIndex": 0}]}]})),
        ("DescribeCluster", 1, json!({"includeClusterAuthorizedOperations": true})),
        ("DescribeTopicPartitions", 0, json!({"topics": [{"name": topic}], "responsePartitionLimit": 10})),
        ("DescribeUserScramCredentials", 0, json!({"users": [{"name": "nobody"}]})),
        ("AlterUserScramCredentials", 0, json!({"deletions": [{"name": "nobody", "mechanism": 1}], "upsertions": []})),
        ("UnregisterBroker", 0, json!({"brokerId": 99})),
        ("CreateDelegationToken", 3, json!({"ownerPrincipalType": "User", "ownerPrincipalName": "other", "renewers": [], "maxLifetimeMs": 1})),
        ("RenewDelegationToken", 2, json!({"hmac": [1], "renewPeriodMs": 1})),
        ("ExpireDelegationToken", 2, json!({"hmac": [1], "expiryTimePeriodMs": 1})),
        ("DescribeDelegationToken", 3, json!({"owners": null})),
        ("UpdateFeatures", 2, json!({"validateOnly": true, "featureUpdates": []})),
        ("ListConfigResources", 1, json!({"resourceTypes": [2]})),
    ]
}
