//! The members of the group, and the consumer protocol (KIP-848). Each member subscribes to its own topic, so no outcome depends on an
//! assignor.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::session::{Session, items};
use super::state::Member;
use super::steps::{Step, TOPICS};

/// The only member that has an instance id.
const STATIC_MEMBER: usize = 0;
const LEAVE_EPOCH: i64 = -1;
const STATIC_LEAVE_EPOCH: i64 = -2;

impl Member {
    pub(super) fn instance(&self) -> Option<&'static str> {
        (self.index == STATIC_MEMBER).then_some("instance")
    }

    /// Records the error of a response, and returns true if it has none. The number of rebalances depends on timing, and is not recorded.
    pub(super) fn check(&mut self, api: &str, response: &Value) -> bool {
        let error = &response["errorCode"];
        if error != "NONE" && error != "REBALANCE_IN_PROGRESS" {
            self.errors.insert(format!("{api}: {error}"));
        }
        error == "NONE"
    }
}

impl Session {
    pub(super) fn join_or_leave(&mut self, step: Step) {
        match self.members[step.client].take() {
            Some(member) => self.leave(member),
            None => self.join(step.client, step.choose(0, &[true, true, false])),
        }
    }

    pub(super) fn restart_static_member(&mut self, step: Step) {
        if let Some(mut member) = self.members[STATIC_MEMBER].take().filter(|member| !member.is_classic) {
            member.epoch = json!(STATIC_LEAVE_EPOCH);
            let error = self.heartbeat(&mut member);
            self.keep("the static member's leave", error);
        }
        self.join(STATIC_MEMBER, step.choose(0, &[true, false]));
    }

    fn join(&mut self, index: usize, is_classic: bool) {
        let id = json!(if is_classic { String::new() } else { format!("member{}", self.step_number) });
        let mut member =
            Member { index, is_classic, id, epoch: json!(0), assignment: json!([]), errors: BTreeSet::new() };
        if is_classic {
            self.members[index] = Some(member);
            return self.rebalance(Some(index));
        }
        let error = self.heartbeat(&mut member);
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

    /// Sends a full ConsumerGroupHeartbeat, and returns its error code.
    fn heartbeat(&mut self, member: &mut Member) -> Value {
        let request = json!({
            "groupId": self.group, "memberId": member.id, "instanceId": member.instance(), "memberEpoch": member.epoch,
            "rebalanceTimeoutMs": 60000, "subscribedTopicNames": [self.topics[member.index].name], "topicPartitions": member.assignment,
        });
        let response = self.run.prepare("ConsumerGroupHeartbeat", 1, request);
        if member.check("ConsumerGroupHeartbeat", &response) && !response["assignment"].is_null() {
            member.epoch = response["memberEpoch"].clone();
            member.assignment = response["assignment"]["topicPartitions"].clone();
        }
        response["errorCode"].clone()
    }

    /// Lets all members catch up with the group. Keeps their errors and assignments, and the group's type and state.
    pub(super) fn observe_members(&mut self) {
        // A member gets its new assignment in the first round, and acknowledges it in the second.
        for _ in 0..2 {
            for index in 0..TOPICS {
                let Some(mut member) = self.members[index].take_if(|member| !member.is_classic) else {
                    continue;
                };
                self.heartbeat(&mut member);
                self.members[index] = Some(member);
            }
            self.rebalance(None);
        }
        for index in 0..TOPICS {
            let Some(member) = &mut self.members[index] else { continue };
            let assignment = match member.is_classic {
                true => member.assignment.clone(),
                false => json!(items(&member.assignment[0]["partitions"]).count()),
            };
            let outcome = json!({"errors": std::mem::take(&mut member.errors), "assignment": assignment});
            self.keep(&format!("member {index}"), outcome);
        }
        let listed = self.run.prepare("ListGroups", 5, json!({}));
        let own = items(&listed["groups"]).find(|group| group["groupId"] == self.group.as_str());
        self.keep("the group's listing", json!(own));
    }
}
