//! Rebalances of the members that use the classic protocol. Their joins and syncs wait for each other, so each member has its own thread.

use std::collections::BTreeMap;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::session::{Session, items};
use crate::rows::offsets::subscription;
use crate::run::Run;

const REBALANCE_LIMIT: Duration = Duration::from_secs(30);

/// The responses to a member's JoinGroup and SyncGroup requests.
struct Responses {
    joined: Value,
    synced: Value,
}

impl Session {
    fn classic_members(&self) -> Vec<usize> {
        self.members.iter().flatten().filter(|member| member.is_classic).map(|member| member.index).collect()
    }

    /// Lets each classic member rejoin after a change of the topics. The leader's join starts a rebalance.
    pub(super) fn rejoin_classic_members(&mut self) {
        self.classic_members().into_iter().for_each(|index| self.rebalance(Some(index)));
    }

    /// Lets the member `initiator` join, and then each classic member whose heartbeat fails, until all heartbeats succeed.
    pub(super) fn rebalance(&mut self, initiator: Option<usize>) {
        let mut joins: BTreeMap<_, _> =
            initiator.map(|index| (index, self.start_join(index))).into_iter().collect();
        let deadline = Instant::now() + REBALANCE_LIMIT;
        loop {
            for (index, join) in joins.extract_if(.., |_, join| join.is_finished()).collect::<Vec<_>>() {
                if !self.finish_join(index, join.join().expect("the broker responds")) {
                    joins.insert(index, self.start_join(index));
                }
            }
            for index in self.classic_members() {
                if !joins.contains_key(&index) && !self.classic_heartbeat(index) {
                    joins.insert(index, self.start_join(index));
                }
            }
            if joins.is_empty() {
                return;
            }
            assert!(Instant::now() < deadline, "the group does not become stable");
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Returns the fields that all requests of a member have.
    fn identity(&self, index: usize) -> Value {
        let member = self.members[index].as_ref().expect("a member");
        json!({"groupId": self.group, "memberId": member.id, "groupInstanceId": member.instance()})
    }

    fn start_join(&self, index: usize) -> JoinHandle<Responses> {
        let (connection, identity) = (self.connect(), self.identity(index));
        let topics = self.topics.each_ref().map(|topic| (topic.name.clone(), topic.partition_count));
        thread::spawn(move || join_and_sync(connection, identity, &topics[index].0, &topics))
    }

    /// Returns true if the member has its assignment.
    fn finish_join(&mut self, index: usize, Responses { joined, synced }: Responses) -> bool {
        let member = self.members[index].as_mut().expect("a member");
        (member.id, member.epoch) = (joined["memberId"].clone(), joined["generationId"].clone());
        member.assignment = synced["assignment"].clone();
        member.check("JoinGroup", &joined) && member.check("SyncGroup", &synced)
    }

    fn classic_heartbeat(&mut self, index: usize) -> bool {
        let mut request = self.identity(index);
        let member = self.members[index].as_mut().expect("a member");
        request["generationId"] = member.epoch.clone();
        member.check("Heartbeat", &self.run.prepare("Heartbeat", 4, request))
    }
}

/// Joins with a subscription to `topic`. As the leader, it assigns each member all partitions of its topic; `topics` has their numbers.
fn join_and_sync(
    mut connection: Run,
    mut identity: Value,
    topic: &str,
    topics: &[(String, usize)],
) -> Responses {
    identity["protocolType"] = json!("consumer");
    let joined = loop {
        let mut join = identity.clone();
        join["protocols"] = json!([{"name": "range", "metadata": subscription(topic)}]);
        join["sessionTimeoutMs"] = json!(60000);
        join["rebalanceTimeoutMs"] = json!(60000);
        let response = connection.prepare("JoinGroup", 9, join);
        identity["memberId"] = response["memberId"].clone();
        if response["errorCode"] != "MEMBER_ID_REQUIRED" {
            break response;
        }
    };
    let assign = |member: &Value| {
        let metadata = member["metadata"].as_str().expect("a subscription in hex");
        let hex = |name: &str| name.bytes().map(|byte| format!("{byte:02x}")).collect::<String>();
        let (name, partition_count) =
            topics.iter().find(|(name, _)| metadata.contains(&hex(name))).expect("a known topic");
        json!({"memberId": member["memberId"], "assignment": encode_assignment(name, *partition_count)})
    };
    let mut sync = identity;
    sync["generationId"] = joined["generationId"].clone();
    sync["protocolName"] = json!("range");
    sync["assignments"] = items(&joined["members"]).map(assign).collect();
    Responses { joined, synced: connection.prepare("SyncGroup", 5, sync) }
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
