//! Performs the steps of a random sequence on one broker, and keeps their outcomes. After each step, all members catch up with the group.

use serde_json::{Value, json};

use super::{Operation, Step, TOPICS};
use crate::rows::offsets::subscription;
use crate::run::Run;

/// The only member that has an instance id, and that may use the classic protocol.
const STATIC_MEMBER: usize = 0;
const LEAVE_EPOCH: i64 = -1;
const STATIC_LEAVE_EPOCH: i64 = -2;

/// What a client remembers between its requests.
struct Member {
    /// The index of the member, and of the topic that it subscribes to.
    index: usize,
    is_classic: bool,
    id: Value,
    /// The member epoch or the generation.
    epoch: Value,
    /// The last assignment in the consumer protocol.
    owned: Value,
}

impl Member {
    fn instance(&self) -> Option<&'static str> {
        (self.index == STATIC_MEMBER).then_some("instance")
    }
}

pub(super) struct Session {
    run: Run,
    group: String,
    topics: [String; TOPICS],
    /// The number of partitions of each topic; 0 if it does not exist.
    partition_counts: [usize; TOPICS],
    members: [Option<Member>; TOPICS],
}

impl Session {
    pub(super) fn new(mut run: Run) -> Self {
        let group = run.name("group");
        run.prepare("FindCoordinator", 4, json!({"keyType": 0, "coordinatorKeys": [group]}));
        let topics = std::array::from_fn(|index| run.name(&format!("topic{index}")));
        Self { run, group, topics, partition_counts: [0; TOPICS], members: Default::default() }
    }

    pub(super) fn delete_topics(&mut self) {
        self.topics.iter().for_each(|topic| self.run.delete(topic));
    }

    /// Performs a step, and keeps its outcome and the group's state after it.
    pub(super) fn perform(&mut self, number: usize, step: Step) {
        match step.operation {
            Operation::CreateTopic | Operation::DeleteTopic | Operation::AddPartition => {
                self.change_topic(number, step)
            }
            Operation::Produce | Operation::DeleteRecords => self.change_records(step),
            Operation::JoinOrLeave => match self.members[step.member].take() {
                Some(member) => self.leave(member),
                None => self.join(number, step.member, step.member == STATIC_MEMBER),
            },
            Operation::SwitchProtocol => self.switch_protocol(number),
            Operation::Commit => self.commit(step),
            Operation::CommitTransaction => self.commit_in_transaction(number, step, true),
            Operation::AbortTransaction => self.commit_in_transaction(number, step, false),
            Operation::DeleteOffset => {
                let topics = self.partition_of(step, json!({"partitionIndex": step.partition}));
                self.run.ask(
                    "an offset",
                    "OffsetDelete",
                    0,
                    json!({"groupId": self.group, "topics": topics}),
                );
            }
            Operation::DeleteGroup => {
                self.run.ask("the group", "DeleteGroups", 2, json!({"groupsNames": [self.group]}));
            }
        }
        // The classic member is last, because the others' heartbeats may raise the group's epoch.
        for index in (0..TOPICS).rev() {
            let Some(mut member) = self.members[index].take() else { continue };
            let outcome =
                if member.is_classic { self.rebalance(&mut member) } else { self.reconcile(&mut member) };
            self.keep(&format!("the assignment of member {index}"), outcome);
            self.members[index] = Some(member);
        }
        self.run.ask(
            "all offsets",
            "OffsetFetch",
            9,
            json!({"groups": [{"groupId": self.group, "topics": null}]}),
        );
        let listed = self.run.prepare("ListGroups", 5, json!({}));
        let mut groups = listed["groups"].as_array().into_iter().flatten();
        let own = groups.find(|group| group["groupId"] == self.group.as_str());
        self.keep("the group's listing", json!(own));
    }

    fn keep(&mut self, what: &str, outcome: Value) {
        self.run.keep(what.into(), Value::Null, "", outcome);
    }

    /// Returns the `topics` field of a request for one partition of the step's topic.
    fn partition_of(&self, step: Step, partition: Value) -> Value {
        json!([{"name": self.topics[step.topic], "partitions": [partition]}])
    }

    fn change_topic(&mut self, number: usize, step: Step) {
        let (name, count) = (self.topics[step.topic].clone(), self.partition_counts[step.topic]);
        let (api, version, results, new_count, topic) = match step.operation {
            Operation::CreateTopic => (
                "CreateTopics",
                7,
                "topics",
                2,
                json!({"name": name, "numPartitions": 2, "replicationFactor": 1}),
            ),
            Operation::DeleteTopic => ("DeleteTopics", 6, "responses", 0, json!({"name": name})),
            _ => (
                "CreatePartitions",
                3,
                "results",
                count + 1,
                json!({"name": name, "count": count + 1, "assignments": null}),
            ),
        };
        let response = self.run.prepare(api, version, json!({"topics": [topic], "timeoutMs": 10000}));
        let error = &response[results][0]["errorCode"];
        self.keep(api, error.clone());
        if error != "NONE" {
            return;
        }
        self.partition_counts[step.topic] = new_count;
        // Kafka's coordinator has seen a change of a topic once the partitions of a later topic serve.
        let barrier = self.run.topic(&format!("barrier{number}"), 1);
        self.run.delete(&barrier);
    }

    fn change_records(&mut self, step: Step) {
        if matches!(step.operation, Operation::DeleteRecords) {
            let topics =
                self.partition_of(step, json!({"partitionIndex": step.partition, "offset": step.offset}));
            self.run.ask("records", "DeleteRecords", 2, json!({"topics": topics, "timeoutMs": 10000}));
        } else if step.partition < self.partition_counts[step.topic] {
            self.run.append(&self.topics[step.topic], step.partition as i32, &["a", "b", "c"]);
        }
        for (what, timestamp) in [("the log's start", -2), ("the log's end", -1)] {
            let topics =
                self.partition_of(step, json!({"partitionIndex": step.partition, "timestamp": timestamp}));
            let response = self.run.prepare("ListOffsets", 9, json!({"replicaId": -1, "topics": topics}));
            let found = &response["topics"][0]["partitions"][0];
            self.keep(what, json!([found["errorCode"], found["offset"]]));
        }
    }

    fn commit(&mut self, step: Step) {
        let member = self.members[step.member].as_ref();
        let (id, epoch) =
            member.map_or((json!(""), json!(-1)), |member| (member.id.clone(), member.epoch.clone()));
        let topics = self
            .partition_of(step, json!({"partitionIndex": step.partition, "committedOffset": step.offset}));
        let request = json!({"groupId": self.group, "memberId": id, "generationIdOrMemberEpoch": epoch, "topics": topics});
        self.run.ask("an offset", "OffsetCommit", 9, request);
    }

    fn commit_in_transaction(&mut self, number: usize, step: Step, is_committed: bool) {
        let id = self.run.name(&format!("transaction{number}"));
        self.run.prepare("FindCoordinator", 4, json!({"keyType": 1, "coordinatorKeys": [id]}));
        let producer = self.run.prepare(
            "InitProducerId",
            4,
            json!({"transactionalId": id, "transactionTimeoutMs": 60000}),
        );
        let by_producer = |mut request: Value| {
            request["transactionalId"] = json!(id);
            request["producerId"] = producer["producerId"].clone();
            request["producerEpoch"] = producer["producerEpoch"].clone();
            request
        };
        let topics = self
            .partition_of(step, json!({"partitionIndex": step.partition, "committedOffset": step.offset}));
        self.run.ask("the group", "AddOffsetsToTxn", 3, by_producer(json!({"groupId": self.group})));
        self.run.ask(
            "an offset",
            "TxnOffsetCommit",
            3,
            by_producer(json!({"groupId": self.group, "topics": topics})),
        );
        self.run.ask("the transaction", "EndTxn", 3, by_producer(json!({"committed": is_committed})));
        // Both brokers apply the decision to the group after their response.
        let topics = json!([{"name": self.topics[step.topic], "partitionIndexes": [step.partition]}]);
        let request = json!({"groups": [{"groupId": self.group, "topics": topics}], "requireStable": true});
        self.run.until("OffsetFetch", 9, request, |response| {
            response["groups"][0]["topics"][0]["partitions"][0]["errorCode"] != "UNSTABLE_OFFSET_COMMIT"
        });
    }

    fn join(&mut self, number: usize, index: usize, is_classic: bool) {
        let id = if is_classic { String::new() } else { format!("member{number}") };
        let mut member = Member { index, is_classic, id: json!(id), epoch: json!(0), owned: json!([]) };
        let error = if is_classic {
            self.join_classic(&mut member)["errorCode"].clone()
        } else {
            self.heartbeat(&mut member)
        };
        self.members[index] = (error == "NONE").then_some(member);
        self.keep("the join", error);
    }

    fn leave(&mut self, mut member: Member) {
        let outcome = if member.is_classic {
            let members = json!([{"memberId": member.id, "groupInstanceId": member.instance()}]);
            let response =
                self.run.prepare("LeaveGroup", 5, json!({"groupId": self.group, "members": members}));
            json!([response["errorCode"], response["members"][0]["errorCode"]])
        } else {
            member.epoch = json!(LEAVE_EPOCH);
            self.heartbeat(&mut member)
        };
        self.keep("the leave", outcome);
    }

    fn switch_protocol(&mut self, number: usize) {
        let Some(mut member) = self.members[STATIC_MEMBER].take() else { return };
        if !member.is_classic {
            member.epoch = json!(STATIC_LEAVE_EPOCH);
            let error = self.heartbeat(&mut member);
            self.keep("the static member's leave", error);
        }
        self.join(number, STATIC_MEMBER, !member.is_classic);
    }

    /// Sends a full ConsumerGroupHeartbeat, and returns its error code.
    fn heartbeat(&mut self, member: &mut Member) -> Value {
        let request = json!({
            "groupId": self.group, "memberId": member.id, "instanceId": member.instance(), "memberEpoch": member.epoch,
            "rebalanceTimeoutMs": 60000, "subscribedTopicNames": [self.topics[member.index]], "topicPartitions": member.owned,
        });
        let response = self.run.prepare("ConsumerGroupHeartbeat", 1, request);
        if !response["assignment"].is_null() {
            member.epoch = response["memberEpoch"].clone();
            member.owned = response["assignment"]["topicPartitions"].clone();
        }
        response["errorCode"].clone()
    }

    /// Gets a member's new assignment, and acknowledges it. Returns the error codes and the number of its partitions.
    fn reconcile(&mut self, member: &mut Member) -> Value {
        let errors = [self.heartbeat(member), self.heartbeat(member)];
        json!({"errors": errors, "partitions": member.owned[0]["partitions"].as_array().map_or(0, Vec::len)})
    }

    fn join_classic(&mut self, member: &mut Member) -> Value {
        let protocols = json!([{"name": "range", "metadata": subscription(&self.topics[member.index])}]);
        let request = json!({
            "groupId": self.group, "memberId": member.id, "groupInstanceId": member.instance(), "sessionTimeoutMs": 60000,
            "rebalanceTimeoutMs": 60000, "protocolType": "consumer", "protocols": protocols,
        });
        let response = self.run.prepare("JoinGroup", 9, request);
        (member.id, member.epoch) = (response["memberId"].clone(), response["generationId"].clone());
        response
    }

    /// Rejoins with a classic member. Returns whether it had lost its partitions, the error codes, and its assignment.
    fn rebalance(&mut self, member: &mut Member) -> Value {
        let request = json!({"groupId": self.group, "memberId": member.id, "generationId": member.epoch});
        let error = self.run.prepare("Heartbeat", 4, request)["errorCode"].clone();
        let is_fenced = error != "NONE" && error != "REBALANCE_IN_PROGRESS";
        let joined = self.join_classic(member);
        // In a consumer group, the member is not the leader and its assignments are ignored.
        let assignment = encode_assignment(&self.topics[member.index], self.partition_counts[member.index]);
        let request = json!({
            "groupId": self.group, "memberId": member.id, "generationId": member.epoch, "protocolType": "consumer",
            "protocolName": "range", "assignments": [{"memberId": member.id, "assignment": assignment}],
        });
        let synced = self.run.prepare("SyncGroup", 5, request);
        json!({"fenced": is_fenced, "errors": [joined["errorCode"], synced["errorCode"]], "assignment": synced["assignment"]})
    }
}

/// Encodes all partitions of a topic in version 0 of `ConsumerProtocolAssignment`.
fn encode_assignment(topic: &str, partition_count: usize) -> Vec<u8> {
    let mut bytes = vec![0, 0, 0, 0, 0, u8::from(partition_count > 0)];
    if partition_count > 0 {
        bytes.extend((topic.len() as i16).to_be_bytes());
        bytes.extend(topic.as_bytes());
        bytes.extend((partition_count as i32).to_be_bytes());
        bytes.extend((0..partition_count as i32).flat_map(i32::to_be_bytes));
    }
    bytes.extend((-1_i32).to_be_bytes());
    bytes
}
