//! Performs the steps of a random sequence on one broker, and collects their outcomes.

use std::cell::RefCell;

use serde_json::{Value, json};

use super::state::{AlteredQuotas, Member, Producer, ShareConsumers, Topic};
use super::steps::{Operation, Step, TOPICS};
use crate::run::{Response, Responses, Run};

/// The state of all clients of one broker.
pub(super) struct Session {
    pub(super) address: String,
    pub(super) run: Run,
    responses: Responses,
    /// The time from which the ages of records count. It is the same for both brokers.
    pub(super) start_ms: i64,
    /// The number of the current step. It makes names unique.
    pub(super) step_number: usize,
    pub(super) group: String,
    pub(super) topics: [Topic; TOPICS],
    /// A topic outside of the comparison, whose records expire at once.
    pub(super) probe_topic: String,
    pub(super) members: [Option<Member>; TOPICS],
    pub(super) producers: [Option<Producer>; TOPICS],
    pub(super) altered_quotas: AlteredQuotas,
    pub(super) share_consumers: ShareConsumers,
}

impl Session {
    pub(super) fn new(address: &str, suffix: &str, start_ms: i64) -> Self {
        let responses = Responses::default();
        let mut run = Run::new(address, suffix, responses.clone());
        let group = run.name("group");
        run.prepare("FindCoordinator", 4, json!({"keyType": 0, "coordinatorKeys": [group]}));
        let mut session = Self {
            address: address.into(),
            responses,
            start_ms,
            step_number: 0,
            group,
            topics: std::array::from_fn(|index| Topic::absent(run.name(&format!("topic{index}")))),
            probe_topic: run.topic_with("probe", 1, json!([{"name": "retention.ms", "value": "1"}])),
            members: Default::default(),
            producers: Default::default(),
            altered_quotas: AlteredQuotas::default(),
            share_consumers: ShareConsumers::default(),
            run,
        };
        // An interrupted run may have left quotas behind.
        session.remove_all_quotas();
        session
    }

    /// Removes the state that would affect later seeds, or slow them down.
    pub(super) fn clean_up(mut self) {
        self.run = self.connect();
        self.remove_all_quotas();
        self.topics.iter().for_each(|topic| self.run.delete(&topic.name));
        self.run.delete(&self.probe_topic);
    }

    /// Performs a step, and lets all members catch up with the group. Returns the step's outcomes, and the group's state after it.
    pub(super) fn perform(&mut self, step: Step) -> Vec<Response> {
        self.step_number += 1;
        match step.operation {
            Operation::CreateTopic => self.create_topic(step),
            Operation::DeleteTopic => self.delete_topic(step),
            Operation::AddPartition => self.add_partition(step),
            Operation::Produce => self.produce(step),
            Operation::Consume => self.consume(step),
            Operation::Commit => self.commit(step),
            Operation::DeleteOffset => self.delete_offset(step),
            Operation::DeleteGroup => {
                self.run.call("the group", "DeleteGroups", 2, json!({"groupsNames": [self.group]}));
            }
            Operation::DeleteRecords => self.delete_records(step),
            Operation::SetRetentionMs => self.set_retention_ms(step),
            Operation::SetRetentionBytes => self.set_retention_bytes(step),
            Operation::JoinOrLeave => self.join_or_leave(step),
            Operation::RestartStaticMember => self.restart_static_member(step),
            Operation::ProduceInTransaction => self.produce_in_transaction(step),
            Operation::CommitInTransaction => self.commit_in_transaction(step),
            Operation::EndTransaction => {
                self.end_transaction(step.client, step.choose(0, &[true, true, false]))
            }
            Operation::RestartProducer => self.restart_producer(step.client),
            Operation::SetQuota => self.alter_quota(step, false),
            Operation::RemoveQuota => self.alter_quota(step, true),
            Operation::DescribeQuotas => self.describe_quotas(step),
            Operation::ShareFetch => self.share_fetch(step),
            Operation::ShareAcknowledge => self.share_acknowledge(step),
            Operation::CloseShareSession => self.close_share_session(step),
        }
        self.await_retention();
        self.observe_logs(step);
        self.observe_members();
        self.observe_offsets();
        std::mem::take(&mut *self.responses.lock().expect("not poisoned"))
    }

    /// Adds an outcome to the comparison.
    pub(super) fn keep(&mut self, what: &str, outcome: Value) {
        self.run.keep(what.into(), Value::Null, "", outcome);
    }

    /// Opens another connection, whose responses are not compared.
    pub(super) fn connect(&self) -> Run {
        Run::new(&self.address, "", Responses::default())
    }

    /// Repeats a request until its response meets a condition, and returns that response.
    pub(super) fn poll(
        &mut self,
        api: &'static str,
        version: i16,
        request: Value,
        condition: impl Fn(&Value) -> bool,
    ) -> Value {
        let last = RefCell::new(Value::Null);
        self.run.until(api, version, request, |response| {
            last.replace(response.clone());
            condition(response)
        });
        last.into_inner()
    }

    /// Waits until the broker has applied all changes of metadata. Kafka does so after its response, but before those of a later topic.
    pub(super) fn await_metadata(&mut self) {
        let barrier = self.run.topic("barrier", 1);
        self.run.delete(&barrier);
    }

    /// Returns the `topics` field of a request for one partition of the step's topic.
    pub(super) fn partition_of(&self, step: Step, partition: Value) -> Value {
        json!([{"name": self.topics[step.topic].name, "partitions": [partition]}])
    }
}

/// Iterates over a JSON array. Any other value has no items.
pub(super) fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

pub(super) fn integer(value: &Value) -> i64 {
    value.as_i64().unwrap_or_else(|| panic!("{value} is not an integer"))
}
