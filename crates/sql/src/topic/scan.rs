//! Reads ranges of partitions.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use datafusion::{
    arrow::array::RecordBatch,
    common::{Statistics, stats::Precision, tree_node::TreeNodeRecursion},
    datasource::source::DataSource,
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::{EquivalenceProperties, PhysicalExpr, projection::ProjectionExprs},
    physical_plan::{DisplayFormatType, Partitioning, stream::RecordBatchStreamAdapter},
};
use futures_util::stream::unfold;
use klamm_client::{At, Client, Error, Fetched, Fetcher, Filter, Isolation, TopicPartition};

use super::Decoder;
use crate::{error::of_broker, progress::Progress};

/// A larger response would hold up the broker's other clients for longer.
const RESPONSE_BYTES: i32 = 1 << 20;
/// What is decoded at a time, uncompressed.
const FETCH_BYTES: usize = 4 << 20;

/// A partition, and a half-open range of its offsets.
pub(crate) type Range = (TopicPartition, i64, i64);

/// What a query reads of a topic.
#[derive(Clone)]
pub(crate) struct Scan {
    pub(crate) client: Client,
    pub(crate) progress: Arc<Progress>,
    pub(crate) decoder: Arc<Decoder>,
    /// The ranges of each reader.
    pub(crate) shares: Vec<Vec<Range>>,
    /// Only records with this key.
    pub(crate) key: Option<String>,
    /// Rows beyond this number are not wanted.
    pub(crate) limit: Option<usize>,
}

impl fmt::Debug for Scan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let range = |(of, from, to): &Range| format!("{of} {from}..{to}");
        f.write_str(&self.shares.iter().flatten().map(range).collect::<Vec<_>>().join(", "))
    }
}

struct State {
    fetcher: Fetcher,
    decoder: Arc<Decoder>,
    progress: Arc<Progress>,
    /// The offsets that are not read yet.
    unread: BTreeMap<TopicPartition, std::ops::Range<i64>>,
    fetched: VecDeque<Fetched>,
    /// How many rows are wanted.
    left: usize,
}

impl DataSource for Scan {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns: Vec<_> = self.decoder.schema().fields().iter().map(|field| &**field.name()).collect();
        write!(f, "offsets=[{self:?}], projection=[{}]", columns.join(", "))?;
        self.limit.map_or(Ok(()), |limit| write!(f, ", limit={limit}"))
    }

    fn output_partitioning(&self) -> Partitioning {
        Partitioning::UnknownPartitioning(self.shares.len().max(1))
    }

    fn eq_properties(&self) -> EquivalenceProperties {
        EquivalenceProperties::new(Arc::clone(self.decoder.schema()))
    }

    /// By this, a join keeps its smaller side in memory. Markers and compaction make it an estimate.
    fn partition_statistics(&self, reader: Option<usize>) -> Result<Arc<Statistics>> {
        let shares =
            self.shares.iter().enumerate().filter(|(at, _)| reader.is_none_or(|reader| reader == *at));
        let rows: i64 = shares.flat_map(|(_, ranges)| ranges).map(|(_, from, to)| to - from).sum();
        Ok(Arc::new(
            Statistics::new_unknown(self.decoder.schema()).with_num_rows(Precision::Inexact(rows as usize)),
        ))
    }

    fn fetch(&self) -> Option<usize> {
        self.limit
    }

    fn with_fetch(&self, limit: Option<usize>) -> Option<Arc<dyn DataSource>> {
        Some(Arc::new(Self { limit, ..self.clone() }))
    }

    fn try_swapping_with_projection(&self, _: &ProjectionExprs) -> Result<Option<Arc<dyn DataSource>>> {
        Ok(None)
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn open(&self, reader: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let ranges = self.shares.get(reader).map_or(&[][..], Vec::as_slice);
        // The broker need not send the others. Bytes that are no text are shown as something else.
        let key = self.key.as_ref().filter(|key| !key.contains(char::REPLACEMENT_CHARACTER));
        let condition = key.map(|key| format!("key = '{}'", key.replace('\'', "''")));
        let filter = condition.and_then(|text| text.parse::<Filter>().ok());
        let begins = ranges.iter().map(|(of, from, _)| (of.clone(), *from)).collect();
        let mut fetcher = Fetcher::new(self.client.apart(), Isolation::ReadCommitted, begins)
            .only(filter)
            .in_responses_of(RESPONSE_BYTES);
        fetcher.limit(FETCH_BYTES);
        self.progress.total.fetch_add(ranges.iter().map(|(_, from, to)| to - from).sum(), Relaxed);
        let state = State {
            fetcher,
            decoder: Arc::clone(&self.decoder),
            progress: Arc::clone(&self.progress),
            unread: ranges.iter().map(|(of, from, to)| (of.clone(), *from..*to)).collect(),
            fetched: VecDeque::new(),
            left: self.limit.unwrap_or(usize::MAX),
        };
        let batches = unfold(Some(state), |state| async {
            let mut state = state?;
            match state.read().await {
                Ok(batch) => batch.map(|batch| (Ok(batch), Some(state))),
                Err(error) => Some((Err(error), None)),
            }
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(Arc::clone(self.decoder.schema()), batches)))
    }
}

impl State {
    /// The next rows; None at the end.
    async fn read(&mut self) -> Result<Option<RecordBatch>> {
        while self.left > 0 {
            if let Some(mut fetched) = self.fetched.pop_front() {
                let end = self.unread.get(&fetched.of).map_or(0, |unread| unread.end);
                fetched
                    .records
                    .truncate(fetched.records.partition_point(|record| record.offset < end).min(self.left));
                self.left -= fetched.records.len();
                self.advance(&fetched.of, fetched.next);
                if !fetched.records.is_empty() {
                    if self.fetched.iter().all(|other| other.records.is_empty()) {
                        self.fetcher.prefetch().await.map_err(of_broker)?;
                    }
                    if self.decoder.replaces_bytes(&fetched.records) {
                        self.progress.has_replaced_bytes.store(true, Relaxed);
                    }
                    return self.decoder.decode(&fetched.of, &fetched.records).map(Some);
                }
            } else if self.unread.is_empty() {
                break;
            } else {
                match self.fetcher.poll().await {
                    Ok(fetched) => self.fetched.extend(fetched),
                    // Its time was over: the query goes on with what is left.
                    Err(Error::OutOfRange { of, offset }) => {
                        self.skip(of, offset).await.map_err(of_broker)?
                    }
                    Err(error) => return Err(of_broker(error)),
                }
            }
        }
        Ok(None)
    }

    /// Goes on where a partition begins by now.
    async fn skip(&mut self, of: TopicPartition, offset: i64) -> klamm_client::Result<()> {
        let begin = self.fetcher.client().offsets([&of], At::Earliest, true).await?[&of];
        if begin <= offset {
            return Err(Error::OutOfRange { of, offset });
        }
        self.advance(&of, begin);
        self.fetcher.seek(&of, begin);
        Ok(())
    }

    fn advance(&mut self, of: &TopicPartition, next: i64) {
        let Some(unread) = self.unread.get_mut(of) else { return };
        self.progress.read.fetch_add(next.min(unread.end) - unread.start, Relaxed);
        unread.start = next;
        if next >= unread.end {
            self.unread.remove(of);
            self.fetcher.pause([of]);
        }
    }
}
