//! The idempotent producer of one partition. What has no response it sends again, in order and with the same sequence numbers, to
//! whichever broker leads the partition then.

use std::{cell::Cell, collections::VecDeque, rc::Rc};

use klamm_checker::{Event, Part};
use klamm_protocol::{
    ErrorCode, ProduceRequest, Records,
    produce::{PartitionProduceData, TopicProduceData},
};

use super::admin;
use crate::{
    batch::{Batch, Writer as By},
    client::{Client, Lost, passes},
    env::WALL_START_MS,
    guide::Guide,
    model::{Shared, idempotent},
};

/// As every Kafka client bounds it for idempotence.
pub(super) const IN_FLIGHT_MAX: usize = 5;
/// The longest pause before a response is read, in milliseconds.
const PAUSE_MS: u64 = 100;

/// The producer of a partition.
pub(super) struct Writer {
    pub(super) guide: Guide,
    pub(super) model: Shared,
    pub(super) part: Part,
    pub(super) topic: String,
    pub(super) index: i32,
    /// When it sends the last new batch, in virtual milliseconds.
    pub(super) until_ms: u64,
    /// Batches without a response.
    pub(super) in_flight_max: usize,
    /// How many writers have something acknowledged.
    pub(super) begun: Rc<Cell<usize>>,
}

/// The writer's record of its sent values.
struct Sent {
    id: (i64, i16),
    values: u32,
    requeue: VecDeque<Batch>,
}

impl Writer {
    /// Until everything is acknowledged.
    pub(super) async fn run(mut self) {
        let id = admin::producer_id(&mut self.guide, &self.model).await;
        let mut sent = Sent { id, values: 0, requeue: VecDeque::new() };
        while self.may_go_on() || !sent.requeue.is_empty() {
            let mut client = self.guide.leader(&self.topic, self.index).await;
            if let Err(lost) = self.write(&mut client, &mut sent).await {
                self.model.borrow_mut().lost(&self.guide.name, &lost);
            }
            self.guide.pause(30).await;
        }
    }

    fn may_go_on(&self) -> bool {
        self.guide.log.millis() < self.until_ms
    }

    /// Returns when the broker does not lead any more, or all is acknowledged.
    async fn write(&mut self, client: &mut Client, sent: &mut Sent) -> Result<(), Lost> {
        for batch in &sent.requeue {
            client.send(9, &self.request(batch)).await?;
        }
        loop {
            while self.may_go_on() && sent.requeue.len() < self.in_flight_max && !self.guide.rng.one_in(3) {
                let batch = self.next(sent);
                let request = self.request(&batch);
                // From here on it may arrive, even if sending fails.
                sent.requeue.push_back(batch);
                client.send(9, &request).await?;
            }
            if sent.requeue.is_empty() {
                if !self.may_go_on() {
                    return Ok(());
                }
                self.guide.pause(40).await;
                continue;
            }
            // Brokers change more often than records need to come.
            self.guide.pause(PAUSE_MS).await;
            let (error, offset) = receive_result(client).await?;
            let values = sent.requeue[0].values;
            match error {
                ErrorCode::NONE => {
                    sent.requeue.pop_front();
                    if values.first == 0 {
                        self.begun.set(self.begun.get() + 1);
                    }
                    let mut model = self.model.borrow_mut();
                    model.acked += 1;
                    model.record(Event::SendOk { values, offset });
                }
                // This broker does not know the topic yet.
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => return Ok(()),
                error if passes(error) => return Ok(()),
                error => {
                    self.model.borrow_mut().refuse(format!("{values:?} refused: {error:?}"));
                    return Ok(());
                }
            }
        }
    }

    fn next(&mut self, sent: &mut Sent) -> Batch {
        let sequence = i32::try_from(sent.values).expect("runs are short");
        let by = By { id: sent.id.0, epoch: sent.id.1, sequence };
        let time_ms = WALL_START_MS + i64::try_from(self.guide.log.millis()).expect("runs are short");
        let sender = idempotent(self.part);
        let batch = Batch::make(self.part, sender, sent.values, by, time_ms, &mut self.guide.rng);
        sent.values += batch.values.count;
        self.model.borrow_mut().record(Event::SendInvoke(batch.values));
        batch
    }

    fn request(&self, batch: &Batch) -> ProduceRequest<'static> {
        let records = Some(Records::from(batch.bytes.clone()));
        let partition_data = vec![PartitionProduceData { index: self.index, records }];
        let name = self.topic.clone().into();
        ProduceRequest {
            acks: -1,
            timeout_ms: 30_000,
            topic_data: vec![TopicProduceData { name, partition_data, ..Default::default() }],
            ..Default::default()
        }
    }
}

pub(super) async fn receive_result(client: &mut Client) -> Result<(ErrorCode, i64), Lost> {
    let reply = client.receive().await?;
    let response = reply.decode::<ProduceRequest<'_>>()?;
    let result = response.responses.first().and_then(|topic| topic.partition_responses.first());
    let result = result.ok_or_else(|| Lost::BadResponse("not one partition".to_owned()))?;
    Ok((result.error_code, result.base_offset))
}
