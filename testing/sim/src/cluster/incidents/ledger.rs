//! The producers of the incidents, and the record of what was acknowledged to them.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use klamm_client::{Client, Codec, Compression, Isolation, Record, TopicPartition};
use tokio::time::{sleep, timeout};

use crate::Log;

pub(super) const TOPIC: &str = "t";
pub(super) const PARTITIONS: usize = 5;
/// A value is this text, and the record's number in eight bytes.
const MARK: &[u8] = b"acknowledged?";
const WRITE_INTERVAL: Duration = Duration::from_millis(400);
/// A producer looks for another leader after this time.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy)]
pub(super) struct Acknowledged {
    pub(super) number: u64,
    pub(super) offset: i64,
    pub(super) acknowledged_ms: u64,
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) has_topic: Cell<bool>,
    sent: Cell<u64>,
    pub(super) partitions: [RefCell<Vec<Acknowledged>>; PARTITIONS],
}

/// Returns the numbers of the records whose values are in these bytes.
pub(super) fn numbers_in(bytes: &[u8]) -> impl Iterator<Item = u64> {
    let values = bytes.windows(MARK.len() + 8).filter(|window| window[0] == MARK[0]);
    values.filter_map(|window| Some(u64::from_be_bytes(window.strip_prefix(MARK)?.try_into().ok()?)))
}

pub(super) async fn produce(client: Client, index: usize, log: Log, ledger: Rc<Ledger>) {
    let partition = TopicPartition::new(TOPIC.to_owned(), index as i32);
    loop {
        sleep(WRITE_INTERVAL).await;
        if !ledger.has_topic.get() {
            continue;
        }
        let number = ledger.sent.replace(ledger.sent.get() + 1);
        let records = [Record::new([MARK, &number.to_be_bytes()].concat())];
        match timeout(REQUEST_TIMEOUT, client.append(&partition, &records, Compression::of(Codec::None)))
            .await
        {
            Ok(Ok(offset)) => ledger.partitions[index].borrow_mut().push(Acknowledged {
                number,
                offset,
                acknowledged_ms: log.millis(),
            }),
            _ => drop(timeout(REQUEST_TIMEOUT, client.refresh(None, false)).await),
        }
    }
}

/// Returns the number of the record at each offset of a partition.
pub(super) async fn read(client: &Client, index: usize) -> klamm_client::Result<BTreeMap<i64, Option<u64>>> {
    let (partition, mut numbers, mut next) =
        (TopicPartition::new(TOPIC.to_owned(), index as i32), BTreeMap::new(), 0);
    loop {
        let fetched = client.read(&partition, next, Isolation::ReadUncommitted).await?;
        numbers.extend(fetched.records.iter().map(|record| {
            (record.offset, record.value.as_deref().and_then(|value| numbers_in(value).next()))
        }));
        if fetched.at_end() {
            return Ok(numbers);
        }
        next = fetched.next;
    }
}
