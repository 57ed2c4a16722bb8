//! A reader of one partition. While the producers are at work it reads on; in the end it reads everything from the start.
//! Of a topic that is about to be deleted, it does only the latter.

use klamm_checker::{Event, Part, Poll};
use klamm_protocol::{
    ErrorCode, FetchRequest,
    fetch::{FetchPartition, FetchTopic},
};

use crate::{
    Rng,
    batch::values,
    client::{Client, Lost},
    guide::Guide,
    model::{Phase, Shared},
};

/// The checker's numbers of the reader, and of its last read.
const READER: u32 = 0;
const LAST: u32 = 1;

/// The reader of a partition.
pub(super) struct Reader {
    pub(super) guide: Guide,
    pub(super) model: Shared,
    pub(super) part: Part,
    pub(super) topic: String,
    pub(super) index: i32,
    /// All is written: it reads everything, and ends.
    pub(super) is_late: bool,
    /// Its `client.rack`, or empty. The last read names none: it also requests the log's end from the broker.
    pub(super) rack: String,
}

#[derive(Default)]
struct Position {
    next: i64,
    is_last: bool,
    /// The last read came to the end.
    is_done: bool,
    /// The broker that the last response sent it to.
    preferred: Option<i32>,
}

impl Reader {
    /// Until the last read is done.
    pub(super) async fn run(mut self) {
        let mut at = Position { is_last: self.is_late, ..Position::default() };
        while !at.is_done {
            let mut client = if let Some(id) = at.preferred.take()
                && let Some(client) = self.guide.broker(id).await
            {
                client
            } else {
                self.guide.leader(&self.topic, self.index).await
            };
            if let Err(lost) = self.read(&mut client, &mut at).await {
                self.model.borrow_mut().lost(&self.guide.name, &lost);
            }
            self.guide.pause(30).await;
        }
    }

    /// Returns when the broker does not serve the partition any more, or the last read is done.
    async fn read(&mut self, client: &mut Client, at: &mut Position) -> Result<(), Lost> {
        while !at.is_done {
            if !at.is_last && self.model.borrow().phase == Phase::Reading {
                *at = Position { is_last: true, ..Position::default() };
            }
            let mut fetch = request(&mut self.guide.rng, &self.topic, self.index, at.next);
            if !at.is_last {
                fetch.rack_id = self.rack.clone().into();
            }
            let reply = client.call(11, &fetch).await?;
            let response = reply.decode::<FetchRequest<'_>>()?;
            let result = response.responses.first().and_then(|topic| topic.partitions.first());
            let result = result.ok_or_else(|| Lost::BadResponse("not one partition".to_owned()))?;
            if result.preferred_read_replica >= 0 {
                at.preferred = Some(result.preferred_read_replica);
                return Ok(());
            }
            match result.error_code {
                ErrorCode::NONE => {}
                ErrorCode::NOT_LEADER_OR_FOLLOWER
                | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                | ErrorCode::KAFKA_STORAGE_ERROR => return Ok(()),
                error => {
                    let what = format!("{:?}: a fetch from {} on: {error:?}", self.part, at.next);
                    self.model.borrow_mut().refuse(what);
                    return Ok(());
                }
            }
            let records = result.records.as_ref().map(|records| records.in_frame(reply.frame()));
            let records =
                values(&records.unwrap_or_default(), self.part, at.next).map_err(Lost::BadResponse)?;
            let requested = at.next;
            at.next = records.last().map_or(requested, |(offset, _)| offset + 1);
            let is_at_end = at.next >= result.high_watermark;
            self.model.borrow_mut().record(Event::Poll(Poll {
                part: self.part,
                consumer: if at.is_last { LAST } else { READER },
                last: at.is_last,
                // A broker that does not know yet that another one leads may respond with stale data.
                begun: None,
                requested: Some(requested),
                high_watermark: Some(result.high_watermark),
                log_start: Some(result.log_start_offset),
                records,
            }));
            // Its end may be an old one, too. What ListOffsets says is not.
            if at.is_last && is_at_end {
                let Ok(end) = client.log_end(&self.topic, self.index).await? else { return Ok(()) };
                at.is_done = at.next >= end;
            }
            if self.guide.rng.one_in(4) {
                self.guide.pause(60).await;
            }
        }
        Ok(())
    }
}

/// A fetch of some size.
pub(super) fn request(rng: &mut Rng, topic: &str, index: i32, offset: i64) -> FetchRequest<'static> {
    let partition = FetchPartition {
        partition: index,
        current_leader_epoch: -1,
        fetch_offset: offset,
        last_fetched_epoch: -1,
        log_start_offset: -1,
        partition_max_bytes: *rng.pick(&[1, 100_000, 4_000_000]),
        ..Default::default()
    };
    let topics = vec![FetchTopic {
        topic: topic.to_owned().into(),
        partitions: vec![partition],
        ..Default::default()
    }];
    FetchRequest {
        replica_id: -1,
        max_wait_ms: *rng.pick(&[0, 50, 500]),
        min_bytes: 1,
        max_bytes: 10_000_000,
        session_epoch: -1,
        topics,
        ..Default::default()
    }
}
