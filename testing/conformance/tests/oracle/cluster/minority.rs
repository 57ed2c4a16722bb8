//! The last broker of three. It led a partition and coordinated a group and a transaction when the controller was killed.
//!
//! Many requests wait for a timeout, so all are sent at once, each on its own connection.

use std::time::{Duration, Instant};

use serde_json::json;

use super::brokers::ADMIN;
use super::survey::{Role, Survey, await_state, metadata_request, quorum_request};
use super::{controller, groups, partitions, transactions};
use crate::schema::Api;

/// How long a broker is silent until that counts as its response. Kafka waits a minute for a controller.
const SILENCE: Duration = Duration::from_secs(18);

pub(crate) fn rows(survey: &mut Survey) {
    let written = survey.topic("written", &survey.roles());
    let topic = survey.topic("last", &survey.roles());
    let (written_id, _) = survey.select(&written);
    let (id, epoch) = survey.select(&topic);
    let group = groups::commit_at(survey, Role::Leader, &topic);
    let producer = transactions::begin_at(survey, Role::Leader, &topic);
    let rows = [
        ("Metadata", metadata_request(&topic)),
        ("DescribeTopicPartitions", json!({"topics": [{"name": topic}]})),
        ("DescribeCluster", json!({"includeFencedBrokers": true})),
        ("DescribeConfigs", controller::describe_configs(2, &topic, "retention.ms")),
        (
            "DescribeClientQuotas",
            json!({"components": [{"entityType": "user", "matchType": 0, "match": "barrier"}]}),
        ),
        ("DescribeLogDirs", partitions::describe_log_dirs(&topic)),
        ("DescribeProducers", partitions::describe_producers(&topic)),
        ("ListOffsets", partitions::list_offsets(&topic, -1, -1)),
        ("OffsetForLeaderEpoch", partitions::end_of_epoch(&topic, epoch, -1)),
        ("Fetch", partitions::fetch(&topic, &id, -1)),
        ("Produce", partitions::produce(&written, &written_id, -1)),
        ("FindCoordinator", groups::find_coordinator(groups::KEY_TYPE, &group)),
        ("OffsetFetch", groups::fetch_offsets(&group, &topic, &id)),
        ("DescribeGroups", json!({"groups": [group]})),
        ("ListGroups", json!({})),
        ("OffsetCommit", groups::commit(&group, &topic, &id)),
        ("DescribeTransactions", json!({"transactionalIds": [producer.name]})),
        ("ListTransactions", json!({"producerIdFilters": [producer.id]})),
        ("DescribeQuorum", quorum_request()),
        ("CreateTopics", controller::create_topic(&survey.name("new"), 1)),
        ("DeleteTopics", controller::delete_topic(&survey.name("absent"))),
        ("IncrementalAlterConfigs", controller::set_config(2, &topic, "segment.ms", Some("3600000"))),
        ("ElectLeaders", json!({"topicPartitions": [{"topic": topic, "partitions": [0]}]})),
        ("AlterPartitionReassignments", controller::reassign(&topic, None)),
        ("ListPartitionReassignments", json!({})),
    ];
    let mut lines = rows.each_ref().map(|_| survey.at(Role::Leader).line_of(ADMIN));
    lose_majority(survey);
    let row = survey.row(Role::Leader, "no majority");
    let run = survey.at(Role::Leader);
    for (line, (api, request)) in lines.iter_mut().zip(rows) {
        run.start(line, &row, api, Api::of(api).versions.1, request);
    }
    let deadline = Instant::now() + SILENCE;
    for line in lines {
        run.finish_by(line, deadline);
    }
}

fn lose_majority(survey: &mut Survey) {
    let leader = survey.id(Role::Leader);
    survey.kill_controller();
    survey.assign_roles_around("two down", |_| leader);
    // Kafka's broker goes on as before, so there is nothing to wait for.
    if survey.is_klamm() {
        await_state("the broker to notice that it has no majority", || {
            let response = survey.at(Role::Leader).exchange("ListTransactions", 0, &json!({}));
            if response["errorCode"] == "COORDINATOR_NOT_AVAILABLE" { Ok(()) } else { Err(response) }
        });
    }
}
