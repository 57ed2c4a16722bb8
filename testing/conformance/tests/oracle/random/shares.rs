//! Share consumers (KIP-932) that acquire and acknowledge the records of each topic's first partition.
//!
//! The brokers divide the available records among responses in different ways. So a consumer produces one more batch, and fetches until it
//! has acquired that one. All records that it acquired on the way are compared. No lock expires, unless a seed takes a minute.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::records::RECORDS_PER_BATCH;
use super::session::{Session, integer, items};
use super::state::{ShareConsumer, ShareConsumers};
use super::steps::Step;

const GROUP_RESOURCE: i8 = 32;
const FINAL_EPOCH: i64 = -1;
const CONTROL_BATCH_FLAG: i64 = 0x20;
const FETCH_LIMIT: Duration = Duration::from_secs(10);

const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

impl ShareConsumers {
    pub(super) fn forget_topic(&mut self, deleted: usize) {
        self.0.retain(|&(topic, _), _| topic != deleted);
    }

    /// Returns the key of a consumer of the step's topic, if it has any.
    fn choose(&self, step: Step) -> Option<(usize, usize)> {
        self.0.keys().filter(|(topic, _)| *topic == step.topic).cycle().nth(step.client).copied()
    }
}

impl ShareConsumer {
    /// Sends a request in the session, with an acknowledgement type for each of the offsets.
    fn send(&mut self, api: &'static str, mut request: Value, acknowledgements: &[(i64, i8)]) -> Value {
        let batch = |&(offset, kind): &(i64, i8)| json!({"firstOffset": offset, "lastOffset": offset, "acknowledgeTypes": [kind]});
        let batches: Vec<_> = acknowledgements.iter().map(batch).collect();
        request["groupId"] = json!(self.group);
        request["memberId"] = json!(self.member_id);
        request["shareSessionEpoch"] = json!(self.session_epoch);
        request["topics"] = json!([{"topicId": self.topic_id, "partitions": [{"partitionIndex": 0, "acknowledgementBatches": batches}]}]);
        self.session_epoch += 1;
        self.connection.prepare(api, 2, request)
    }

    /// Fetches once, and returns the offset and the delivery count of each acquired record.
    fn fetch(&mut self) -> Vec<(i64, i64)> {
        let limits = json!({"maxWaitMs": 100, "minBytes": 1, "maxBytes": 1_000_000, "maxRecords": 500, "batchSize": 500});
        let response = self.send("ShareFetch", limits, &[]);
        assert_eq!(response["errorCode"], "NONE", "{response}");
        let partition = &response["responses"][0]["partitions"][0];
        let acquired = items(&partition["acquiredRecords"]).flat_map(|range| {
            let offsets = integer(&range["firstOffset"])..=integer(&range["lastOffset"]);
            offsets.map(|offset| (offset, integer(&range["deliveryCount"])))
        });
        let is_marker = |offset: i64| {
            items(&partition["records"]).any(|batch| {
                batch["baseOffset"] == offset && integer(&batch["attributes"]) & CONTROL_BATCH_FLAG != 0
            })
        };
        // Kafka also acquires transaction markers, and its clients acknowledge them as gaps.
        let (markers, records): (Vec<_>, Vec<_>) = acquired.partition(|&(offset, _)| is_marker(offset));
        if !markers.is_empty() {
            let gaps: Vec<_> = markers.into_iter().map(|(offset, _)| (offset, GAP)).collect();
            self.send("ShareAcknowledge", json!({}), &gaps);
        }
        self.held.extend(records.iter().map(|&(offset, _)| offset));
        self.held.sort_unstable();
        records
    }
}

impl Session {
    fn start_share_consumer(&mut self, topic: usize) -> ShareConsumer {
        let group = self.run.name("share");
        let configs = [
            ("share.auto.offset.reset", "earliest"),
            ("share.assignment.interval.ms", "0"),
            ("share.record.lock.duration.ms", "60000"),
            ("share.delivery.count.limit", "3"),
        ];
        let configs =
            configs.map(|(name, value)| json!({"name": name, "configOperation": 0, "value": value}));
        let resource = json!({"resourceType": GROUP_RESOURCE, "resourceName": group, "configs": configs});
        self.run.prepare("IncrementalAlterConfigs", 1, json!({"resources": [resource]}));
        self.await_metadata();
        // A session needs no member, but the group reads a topic only after a member was assigned its partitions.
        let topic_id = self.topics[topic].id.clone();
        let join = json!({
            "groupId": group, "memberId": format!("subscriber{topic}"), "memberEpoch": 0, "subscribedTopicNames": [self.topics[topic].name],
        });
        self.run.until("ShareGroupHeartbeat", 1, join, |response| {
            items(&response["assignment"]["topicPartitions"]).any(|assigned| assigned["topicId"] == topic_id)
        });
        let member_id = format!("consumer{}", self.step_number);
        ShareConsumer {
            connection: self.connect(),
            group,
            member_id,
            topic_id,
            session_epoch: 0,
            held: Vec::new(),
        }
    }

    pub(super) fn share_fetch(&mut self, step: Step) {
        if self.topics[step.topic].partition_count == 0 {
            return;
        }
        let key = (step.topic, step.client);
        let mut consumer =
            self.share_consumers.0.remove(&key).unwrap_or_else(|| self.start_share_consumer(step.topic));
        let last_offset = self.append(step.topic, 0, self.start_ms) + i64::from(RECORDS_PER_BATCH) - 1;
        self.await_retention();
        let (mut deliveries, deadline) = (Vec::new(), Instant::now() + FETCH_LIMIT);
        while !consumer.held.contains(&last_offset) && Instant::now() < deadline {
            deliveries.extend(consumer.fetch());
        }
        self.keep("the offsets and delivery counts of the acquired records", json!(deliveries));
        self.share_consumers.0.insert(key, consumer);
    }

    /// Accepts, releases or rejects most of the records that a consumer holds.
    pub(super) fn share_acknowledge(&mut self, step: Step) {
        let Some(key) = self.share_consumers.choose(step) else { return };
        let consumer = self.share_consumers.0.get_mut(&key).expect("a chosen consumer");
        let mut acknowledgements = Vec::new();
        consumer.held.retain(|&offset| {
            let kind = step
                .choose(offset as usize, &[Some(ACCEPT), Some(RELEASE), Some(RELEASE), Some(REJECT), None]);
            acknowledgements.extend(kind.map(|kind| (offset, kind)));
            kind.is_none()
        });
        let response = consumer.send("ShareAcknowledge", json!({}), &acknowledgements);
        let errors = json!([response["errorCode"], response["responses"][0]["partitions"][0]["errorCode"]]);
        self.keep(&format!("the acknowledgements {acknowledgements:?}"), errors);
    }

    /// Closes a consumer's session, which releases the records that it holds.
    pub(super) fn close_share_session(&mut self, step: Step) {
        let Some(key) = self.share_consumers.choose(step) else { return };
        let mut consumer = self.share_consumers.0.remove(&key).expect("a chosen consumer");
        consumer.session_epoch = FINAL_EPOCH;
        let response = consumer.send("ShareAcknowledge", json!({}), &[]);
        self.keep("the close of a share session", response["errorCode"].clone());
    }
}
