//! The oracle on three brokers. Every served API goes to the leader of a partition, to a follower and to the controller. Then the
//! controller is killed and all rows are repeated. Then the next controller is killed, and the last broker gets a subset.
//!
//! The leader also coordinates the groups and transactions of the rows.

mod brokers;
mod controller;
mod groups;
mod minority;
mod partitions;
mod survey;
mod tools;
mod transactions;

pub(crate) use brokers::Brokers;
use serde_json::json;
use survey::{Role, Survey};

use crate::run::Responses;
use crate::schema::Api;

/// The prefix of this suite's entries in `testing/conformance/differences.md`.
pub(crate) const AREA: &str = "cluster";

/// The served APIs that need no row. Every connection logs in, and Kafka serves telemetry only with a plugin.
const WITHOUT_ROWS: [&str; 4] =
    ["SaslHandshake", "SaslAuthenticate", "GetTelemetrySubscriptions", "PushTelemetry"];

/// Sends all rows to one cluster.
pub(crate) fn call(brokers: Brokers, suffix: &str, responses: Responses) {
    let mut survey = Survey::new(brokers, suffix, responses);
    survey.assign_roles("all up");
    all_rows(&mut survey);

    let moved = survey.topic("moved", &[Role::Controller, Role::Leader, Role::Follower]);
    let offline = survey.topic("offline", &[Role::Controller]);
    let group = groups::commit_at(&mut survey, Role::Controller, &moved);
    let producer = transactions::begin_at(&mut survey, Role::Controller, &moved);
    survey.kill_controller();
    survey.await_fencing(&moved);
    survey.assign_roles_around("one down", |survey| survey.leader_of(&moved));
    partitions::rows(&mut survey, "a partition that failed over", &moved);
    survey.assign_roles_around("one down", |survey| survey.coordinator_of(groups::KEY_TYPE, &group));
    groups::after_failover(&mut survey, &group, &moved);
    survey.assign_roles_around("one down", |survey| {
        survey.coordinator_of(transactions::KEY_TYPE, &producer.name)
    });
    transactions::after_failover(&mut survey, &producer);
    survey.assign_roles("one down");
    partitions::rows(&mut survey, "an offline partition", &offline);
    tools::offline_partition(&mut survey, &offline);
    controller::offline_partition(&mut survey, &offline);
    all_rows(&mut survey);

    minority::rows(&mut survey);
}

fn all_rows(survey: &mut Survey) {
    let replicated = survey.topic("replicated", &survey.roles());
    let single = survey.topic("single", &[Role::Leader]);
    partitions::rows(survey, "three replicas", &replicated);
    partitions::rows(survey, "one replica", &single);
    groups::rows(survey);
    transactions::rows(survey);
    controller::rows(survey);
    tools::rows(survey);
    assert_every_api_has_rows(survey);
}

fn assert_every_api_has_rows(survey: &mut Survey) {
    let Some(served) =
        survey.is_klamm().then(|| survey.at(Role::Leader).prepare("ApiVersions", 0, json!({})))
    else {
        return;
    };
    for api in served["apiKeys"].as_array().expect("the served APIs") {
        let name = Api::name_of(api["apiKey"].as_i64().expect("a key"));
        for role in survey.live_roles() {
            assert!(
                WITHOUT_ROWS.contains(&name) || survey.has_row(name, role),
                "no row sends {name} to {role}"
            );
        }
    }
}
