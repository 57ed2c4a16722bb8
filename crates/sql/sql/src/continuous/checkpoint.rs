//! A view's state as a compacted topic of one partition. This is a persisted format.
//!
//! | key | value |
//! |---|---|
//! | `g`, a slot | an open group: the end of its window, whether its result is shown, and the states of its aggregates |
//! | `j`, a side, a time, a number | a row that a join holds: whether it had a partner, the length of its key, the key, and its columns |
//! | `l`, a table's name | the widened [`Layout`] of a topic, as JSON |
//! | `r`, a number | results that the table may lack yet, as Arrow IPC |
//! | `p` | the [`Position`] as JSON; the last record of each transaction |
//! | `e` | why the view failed; written outside of transactions |

use std::{collections::BTreeMap, sync::Arc};

use bytes::{Buf as _, Bytes};
use datafusion::{
    arrow::{
        array::RecordBatch,
        ipc::{reader::StreamReader, writer::StreamWriter},
    },
    error::{DataFusionError, Result},
};
use klamm_client::{At, Client, Compression, Fetcher, Isolation, Record, TopicPartition};
use serde::{Deserialize, Serialize};

use super::{
    grouping::{Group, Groups, Slot},
    join::{Buffers, Row, RowId},
    watermark::Watermark,
};
use crate::{ErrorKind, entry::Layout, error::broker_error};

/// The state of one group can't be larger.
pub(super) const RECORD_BYTES_MAX: usize = 64 << 20;

/// How far a view is.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Position {
    /// How groups are encoded. A view does not go on with another encoding.
    pub(super) encoding: String,
    /// The id of the topic that the offsets are of.
    pub(super) source_id: Option<[u8; 16]>,
    /// The same for the second topic of a join.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) joined_id: Option<[u8; 16]>,
    /// The next offset of each partition, by its number in the view.
    pub(super) offsets: BTreeMap<i32, i64>,
    pub(super) watermark: Watermark,
    /// The number of the last results for the table.
    pub(super) sequence: i64,
    pub(super) read: usize,
    pub(super) written: usize,
    pub(super) late: usize,
    pub(super) state_rows: usize,
    pub(super) state_bytes: usize,
    #[serde(default)]
    pub(super) undecoded: usize,
    /// The place and the reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last_undecoded: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) stop: Option<Stop>,
    /// Whether a time in the results has lost its nanoseconds.
    #[serde(default)]
    pub(super) has_cut_times: bool,
}

/// A record that the view's columns can't hold. The view is failing until it has passed it.
#[derive(Serialize, Deserialize)]
pub(super) struct Stop {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) message: String,
}

impl Position {
    pub(super) fn note_undecoded(&mut self, count: usize, why: String) {
        self.undecoded += count;
        self.last_undecoded = Some(why);
    }
}

/// All that a view knows.
#[derive(Default)]
pub(super) struct Checkpoint {
    pub(super) position: Position,
    pub(super) groups: Groups,
    pub(super) buffers: Buffers,
    /// By the names of the topics in the query. Only those that were widened.
    pub(super) layouts: BTreeMap<String, Layout>,
    pub(super) results: BTreeMap<i64, RecordBatch>,
}

pub(super) fn position_record(position: &Position) -> Record {
    Record::new(serde_json::to_vec(position).expect("it has numbers and texts")).key("p")
}

pub(super) fn group_record(slot: &Slot, group: Option<&Group>) -> Record {
    let value = group.map(|group| {
        [&group.end_ms.to_be_bytes()[..], &[group.is_shown.into()], &group.state].concat().into()
    });
    Record { value, ..Record::default() }.key([b"g", &*slot.0].concat())
}

pub(super) fn row_record(id: RowId, row: Option<&Row>) -> Record {
    let value = row.map(|row| {
        [&[row.is_matched.into()][..], &(row.key.len() as u32).to_be_bytes(), &row.key, &row.columns]
            .concat()
            .into()
    });
    Record { value, ..Record::default() }
        .key([&[b'j', id.side][..], &id.time_ms.to_be_bytes(), &id.number.to_be_bytes()].concat())
}

pub(super) fn layout_record(table: &str, layout: &Layout) -> Record {
    Record::new(serde_json::to_vec(layout).expect("it has numbers and texts")).key(format!("l{table}"))
}

pub(super) fn results_record(number: i64, rows: Option<&RecordBatch>) -> Result<Record> {
    let value = rows.map(|rows| {
        let mut writer = StreamWriter::try_new(Vec::new(), rows.schema_ref())?;
        writer.write(rows)?;
        writer.into_inner().map(Bytes::from)
    });
    Ok(Record { value: value.transpose()?, ..Record::default() }
        .key([&b"r"[..], &number.to_be_bytes()].concat()))
}

/// It is in the log, too, so nothing is lost if this fails.
pub(super) async fn note_error(client: &Client, topic: &str, error: String) {
    let _ = client
        .append(&TopicPartition::new(topic, 0), &[Record::new(error).key("e")], Compression::default())
        .await;
}

impl Checkpoint {
    /// Reads the whole topic. Call it after the earlier producer was fenced.
    pub(super) async fn restore(client: &Client, topic: &str) -> Result<Self> {
        let (of, mut checkpoint) = (TopicPartition::new(topic, 0), Self::default());
        // Not only to the last stable offset: the marker of the last commit may still be on its way.
        let end = client.offsets([&of], At::Latest, false).await.map_err(broker_error)?[&of];
        let begin = client.offsets([&of], At::Earliest, false).await.map_err(broker_error)?[&of];
        read(client, of, begin..end, |record| {
            checkpoint.replay(&record).ok_or_else(|| damaged(topic, &record))
        })
        .await?;
        if checkpoint.len() != checkpoint.position.state_rows {
            return Err(ErrorKind::Internal
                .because(format!("{topic} has lost records; drop the view and create it again")));
        }
        Ok(checkpoint)
    }

    /// The open groups, and the rows of a join.
    pub(super) fn len(&self) -> usize {
        self.groups.len() + self.buffers.len()
    }

    /// About how much memory they take.
    pub(super) fn bytes(&self) -> usize {
        self.groups.bytes() + self.buffers.bytes()
    }

    fn replay(&mut self, record: &Record) -> Option<()> {
        match (record.key.as_deref()?.split_first()?, record.value.as_deref()) {
            ((b'g', slot), None) => _ = self.groups.remove(&Slot(slot.into())),
            ((b'g', slot), Some(mut value)) => {
                let (end_ms, is_shown) = (value.try_get_i64().ok()?, value.try_get_u8().ok()? != 0);
                self.groups.insert(Slot(slot.into()), Group { end_ms, is_shown, state: Arc::from(value) });
            }
            ((b'j', mut id), value) => {
                let (side, time_ms, number) =
                    (id.try_get_u8().ok()?, id.try_get_i64().ok()?, id.try_get_u64().ok()?);
                let row = match value {
                    None => None,
                    Some(mut value) => {
                        let (is_matched, length) = (value.try_get_u8().ok()? != 0, value.try_get_u32().ok()?);
                        let (key, columns) = value.split_at_checked(length as usize)?;
                        Some(Row { key: key.into(), columns: columns.into(), is_matched })
                    }
                };
                self.buffers.set(RowId { side, time_ms, number }, row);
            }
            ((b'l', table), Some(value)) => {
                self.layouts
                    .insert(str::from_utf8(table).ok()?.to_owned(), serde_json::from_slice(value).ok()?);
            }
            ((b'r', mut number), None) => _ = self.results.remove(&number.try_get_i64().ok()?),
            ((b'r', mut number), Some(value)) => {
                self.results.insert(
                    number.try_get_i64().ok()?,
                    StreamReader::try_new(value, None).ok()?.next()?.ok()?,
                );
            }
            ((b'p', []), Some(value)) => self.position = serde_json::from_slice(value).ok()?,
            ((b'e', []), _) => {}
            _ => return None,
        }
        Some(())
    }
}

/// The last position, and why the view is failing.
pub(super) async fn newest(client: &Client, topic: &str) -> Result<(Position, Option<String>)> {
    let of = TopicPartition::new(topic, 0);
    let end = client.offsets([&of], At::Latest, true).await.map_err(broker_error)?[&of];
    let begin = client.offsets([&of], At::Earliest, true).await.map_err(broker_error)?[&of];
    let (mut position, mut error, mut back) = (None, None, 8);
    loop {
        let note = |record: Record| {
            match (record.key.as_deref(), &record.value) {
                (Some(b"p"), Some(value)) => {
                    (position, error) =
                        (serde_json::from_slice(value).map_err(|_| damaged(topic, &record))?, None)
                }
                (Some(b"e"), Some(value)) => error = Some(String::from_utf8_lossy(value).into_owned()),
                _ => {}
            }
            Ok(())
        };
        read(client, of.clone(), begin.max(end - back)..end, note).await?;
        if position.is_some() || end - back <= begin {
            let position: Position = position.unwrap_or_default();
            let error = error.or_else(|| Some(position.stop.as_ref()?.message.clone()));
            return Ok((position, error));
        }
        back *= 16;
    }
}

async fn read(
    client: &Client,
    of: TopicPartition,
    mut offsets: std::ops::Range<i64>,
    mut each: impl FnMut(Record) -> Result<()>,
) -> Result<()> {
    let mut fetcher = Fetcher::new(client.apart(), Isolation::ReadCommitted, [(of, offsets.start)].into());
    while !offsets.is_empty() {
        for fetched in fetcher.poll().await.map_err(broker_error)? {
            offsets.start = fetched.next;
            fetched.records.into_iter().try_for_each(&mut each)?;
        }
    }
    Ok(())
}

fn damaged(topic: &str, record: &Record) -> DataFusionError {
    ErrorKind::Internal.because(format!(
        "record {} of {topic} is not of this view; drop the view and create it again",
        record.offset
    ))
}
