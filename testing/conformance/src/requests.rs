//! The requests that most raw tests need, in few words.

use bytes::Bytes;
use klamm_protocol::create_topics::{CreatableTopic, CreatableTopicConfig};
use klamm_protocol::fetch::{FetchPartition, FetchTopic, PartitionData};
use klamm_protocol::list_offsets::{ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsTopic};
use klamm_protocol::metadata::{MetadataRequestTopic, MetadataResponseTopic};
use klamm_protocol::produce::{PartitionProduceData, PartitionProduceResponse, TopicProduceData};
use klamm_protocol::{
    CreateTopicsRequest, DescribeGroupsRequest, ErrorCode, FetchRequest, FindCoordinatorRequest,
    InitProducerIdRequest, ListOffsetsRequest, MetadataRequest, ProduceRequest, Records, Uuid,
};
use klamm_records::{BatchBuilder, Codec, Compression, RecordIter, batches_lenient, decompress};
use klamm_testing::{eventually, wait_until};

use crate::Raw;

/// A batch of records with these values, a millisecond apart.
pub fn batch<V: AsRef<[u8]>>(values: &[V]) -> Bytes {
    batch_of(None, values)
}

/// [`batch`] by the producer (id, epoch, first sequence).
pub fn batch_of<V: AsRef<[u8]>>(producer: Option<(i64, i16, i32)>, values: &[V]) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::of(Codec::None));
    if let Some((id, epoch, sequence)) = producer {
        builder = builder.producer(id, epoch, sequence);
    }
    for (i, value) in (0..).zip(values) {
        builder.push(1_790_000_000_000 + i, None, Some(value.as_ref()), &[]);
    }
    builder.build().expect("a batch")
}

/// Returns the offset and the value of each fetched record. Like a client, it skips markers, which also stand in for compacted batches.
pub fn records(data: &PartitionData<'_>) -> Vec<(i64, String)> {
    let bytes: Vec<u8> = data
        .records
        .as_ref()
        .map(|records| records.pieces().collect::<Vec<_>>().concat())
        .unwrap_or_default();
    let mut all = vec![];
    for raw in batches_lenient(&bytes.into()) {
        let raw = raw.expect("a batch");
        let header = raw.header();
        if header.attributes.is_control() {
            continue;
        }
        let codec = header.attributes.codec().expect("a codec");
        let payload = decompress(codec, &raw.payload(), Default::default()).expect("its records");
        for record in RecordIter::new(&payload, header.record_count) {
            let record = record.expect("a record");
            let value = String::from_utf8_lossy(record.value.unwrap_or_default()).into_owned();
            all.push((header.base_offset + i64::from(record.offset_delta), value));
        }
    }
    all
}

/// A produce request for one partition of a topic by its name.
pub fn to_produce<'a>(topic: &'a str, index: i32, records: impl Into<Bytes>) -> ProduceRequest<'a> {
    let records = Some(Records::from(records.into()));
    let partition_data = vec![PartitionProduceData { index, records }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    ProduceRequest { acks: -1, timeout_ms: 10_000, topic_data, ..Default::default() }
}

/// A fetch of one partition of a topic by its name, of up to 1 MiB, without waiting.
pub fn to_fetch(topic: &str, partition: i32, fetch_offset: i64) -> FetchRequest<'_> {
    let of = FetchPartition { partition, fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
    let topics = vec![FetchTopic { topic: topic.into(), partitions: vec![of], ..Default::default() }];
    FetchRequest { min_bytes: 1, max_bytes: 1 << 24, topics, ..Default::default() }
}

impl Raw {
    /// Makes a topic, and waits until its partitions serve.
    ///
    /// # Panics
    /// When it is refused.
    pub fn create(
        &mut self,
        name: &str,
        partitions: i32,
        configs: &[(&'static str, &str)],
    ) -> MetadataResponseTopic<'static> {
        let config = |&(name, value): &(&'static str, &str)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.to_owned().into()),
        };
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: partitions,
            replication_factor: 1,
            configs: configs.iter().map(config).collect(),
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
        let made = self.call(7, &request);
        // The creation of many partitions goes on after the request has timed out.
        assert!(
            [ErrorCode::NONE, ErrorCode::REQUEST_TIMED_OUT].contains(&made.topics[0].error_code),
            "{made:?}"
        );
        // Kafka's metadata follow a little later.
        eventually(|| {
            let topic = self.topic(name);
            let mut serves = |index| self.offset(name, index, -1, -1).error_code.is_ok();
            let is_ready =
                topic.error_code.is_ok() && topic.partitions.iter().all(|p| serves(p.partition_index));
            if is_ready { Ok(topic) } else { Err(format!("{topic:?}")) }
        })
    }

    /// Returns a topic's metadata, without auto-creating the topic.
    pub fn topic(&mut self, name: &str) -> MetadataResponseTopic<'static> {
        let topic = MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        self.call(12, &request).topics.remove(0)
    }

    /// The id of a topic.
    pub fn topic_id(&mut self, name: &str) -> Uuid {
        self.topic(name).topic_id
    }

    /// Produces a batch to a partition with `acks=all`.
    pub fn produce(
        &mut self,
        topic: &str,
        index: i32,
        records: impl Into<Bytes>,
    ) -> PartitionProduceResponse<'static> {
        self.call(9, &to_produce(topic, index, records)).responses.remove(0).partition_responses.remove(0)
    }

    /// [`Raw::produce`] that must succeed: the first offset.
    ///
    /// # Panics
    /// When it does not.
    pub fn append(&mut self, topic: &str, index: i32, records: impl Into<Bytes>) -> i64 {
        let response = self.produce(topic, index, records);
        assert_eq!(response.error_code, ErrorCode::NONE, "{response:?}");
        response.base_offset
    }

    /// Fetches from a partition without waiting.
    pub fn fetch(&mut self, topic: &str, partition: i32, offset: i64) -> PartitionData<'static> {
        self.call(12, &to_fetch(topic, partition, offset)).responses.remove(0).partitions.remove(0)
    }

    /// A partition's offset at `timestamp`, with the client's idea of the leader epoch.
    pub fn offset(
        &mut self,
        topic: &str,
        partition_index: i32,
        timestamp: i64,
        current_leader_epoch: i32,
    ) -> ListOffsetsPartitionResponse {
        let partitions = vec![ListOffsetsPartition { partition_index, current_leader_epoch, timestamp }];
        let topics = vec![ListOffsetsTopic { name: topic.into(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        self.call(9, &request).topics.remove(0).partitions.remove(0)
    }

    /// The end of a partition.
    pub fn end(&mut self, topic: &str, partition: i32) -> i64 {
        self.offset(topic, partition, -1, -1).offset
    }

    /// Waits until the coordinators of groups serve: a fresh Kafka makes and loads its offsets topic at the first
    /// question, and says NOT_COORDINATOR for each of its partitions meanwhile.
    ///
    /// # Panics
    /// If they do not serve in time.
    pub fn wait_for_coordinators(&mut self) {
        let find = FindCoordinatorRequest { coordinator_keys: vec!["any".into()], ..Default::default() };
        let is_loading = |code: ErrorCode| {
            matches!(
                code,
                ErrorCode::NOT_COORDINATOR
                    | ErrorCode::COORDINATOR_NOT_AVAILABLE
                    | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            )
        };
        // Names enough to meet every partition of the offsets topic.
        let groups: Vec<String> = (0..32).map(|number| format!("ready-{number}")).collect();
        let describe = DescribeGroupsRequest {
            groups: groups.iter().map(|group| group.clone().into()).collect(),
            ..Default::default()
        };
        wait_until("the coordinators serve", || {
            !self.call(4, &find).coordinators.iter().any(|each| is_loading(each.error_code))
                && !self.call(5, &describe).groups.iter().any(|group| is_loading(group.error_code))
        });
    }

    /// A new producer id and its epoch.
    ///
    /// # Panics
    /// If the broker keeps refusing. A new Kafka refuses until it has loaded its coordinators.
    pub fn producer(&mut self) -> (i64, i16) {
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        eventually(|| match self.call(4, &request) {
            response if response.error_code.is_ok() => Ok((response.producer_id, response.producer_epoch)),
            response => Err(format!("{response:?}")),
        })
    }
}
