//! Reads ranges of partitions.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use datafusion::{
    common::{Statistics, stats::Precision, tree_node::TreeNodeRecursion},
    datasource::source::DataSource,
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::{EquivalenceProperties, PhysicalExpr, projection::ProjectionExprs},
    physical_plan::{DisplayFormatType, Partitioning, stream::RecordBatchStreamAdapter},
};
use futures_util::stream::try_unfold;
use klamm_client::{At, Client, Error, Fetched, Fetcher, Filter, Isolation, TopicPartition};

use super::{Decoder, learnt::Learner, unseen::Unseen};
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
    /// The broker need not send other records.
    pub(crate) filter: Option<Filter>,
    /// Learns from misfits, if the columns are inferred.
    pub(crate) learner: Option<Learner>,
    /// Whether one of its readers has asked for a pass over all shares.
    pub(crate) has_pass: Arc<AtomicBool>,
    /// Rows beyond this number are not wanted.
    pub(crate) limit: Option<usize>,
    /// Looks for misspelt columns, if they are declared and the whole topic is read.
    pub(crate) unseen: Option<Arc<Unseen>>,
}

impl fmt::Debug for Scan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let range = |(of, from, to): &Range| format!("{of} {from}..{to}");
        f.write_str(&self.shares.iter().flatten().map(range).collect::<Vec<_>>().join(", "))
    }
}

/// Reads one share.
pub(super) struct Reader {
    fetcher: Fetcher,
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
        self.filter.iter().try_for_each(|filter| write!(f, ", broker_filter=[{filter}]"))?;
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
        let state = (Reader::new(self, reader), self.clone());
        let batches = try_unfold(state, async |(mut reader, scan)| {
            let Some(fetched) = reader.read().await? else {
                if let Some(unseen) = scan.unseen.as_ref().filter(|_| reader.left > 0) {
                    unseen.finish().iter().for_each(|remark| scan.progress.warnings.note(remark));
                }
                return Ok(None);
            };
            let rows = scan.rows(&fetched).await?;
            if let Some(unseen) = &scan.unseen {
                unseen.observe(&fetched.records, &rows);
            }
            Ok(Some((rows, (reader, scan))))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(Arc::clone(self.decoder.schema()), batches)))
    }
}

impl Reader {
    pub(super) fn new(scan: &Scan, share: usize) -> Self {
        let ranges = scan.shares.get(share).map_or(&[][..], Vec::as_slice);
        let begins = ranges.iter().map(|(of, from, _)| (of.clone(), *from)).collect();
        let mut fetcher = Fetcher::new(scan.client.apart(), Isolation::ReadCommitted, begins)
            .only(scan.filter.clone())
            .in_responses_of(RESPONSE_BYTES);
        fetcher.limit(FETCH_BYTES);
        scan.progress.total.fetch_add(ranges.iter().map(|(_, from, to)| to - from).sum(), Relaxed);
        Self {
            fetcher,
            progress: Arc::clone(&scan.progress),
            unread: ranges.iter().map(|(of, from, to)| (of.clone(), *from..*to)).collect(),
            fetched: VecDeque::new(),
            left: scan.limit.unwrap_or(usize::MAX),
        }
    }

    /// The next records; None at the end.
    pub(super) async fn read(&mut self) -> Result<Option<Fetched>> {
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
                    return Ok(Some(fetched));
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
        let gone = self.unread.get(&of).map_or(0, |unread| begin.min(unread.end) - offset).max(0) as usize;
        self.progress.warnings.count(
            "offsets that were deleted before the statement read them",
            gone,
            || format!("{of} offset {offset}"),
        );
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
