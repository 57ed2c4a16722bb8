//! A DataFusion data source that reads offset ranges of a topic's partitions.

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

use super::{Decoder, learnt::LayoutLearner, unseen::UnseenColumns};
use crate::{error::broker_error, progress::Progress};

/// The size limit of a fetch response. A larger response would delay the broker's other clients for longer.
const FETCH_RESPONSE_BYTES_MAX: i32 = 1 << 20;
/// The number of uncompressed bytes that are decoded at a time.
const DECODE_CHUNK_BYTES: usize = 4 << 20;

/// A partition and a half-open range of its offsets.
pub(crate) type PartitionRange = (TopicPartition, i64, i64);

/// A query's scan of one topic: the offset ranges to read, and how to decode their records.
#[derive(Clone)]
pub(crate) struct Scan {
    pub(crate) client: Client,
    pub(crate) progress: Arc<Progress>,
    pub(crate) decoder: Arc<Decoder>,
    /// The offset ranges that are assigned to each parallel reader.
    pub(crate) reader_ranges: Vec<Vec<PartitionRange>>,
    /// A filter that is pushed down to the broker, which may omit the records that don't match.
    pub(crate) filter: Option<Filter>,
    /// Widens the inferred columns when a value does not fit. `None` unless the columns are inferred.
    pub(crate) learner: Option<LayoutLearner>,
    /// Whether one of the readers has already requested an inference pass over all ranges of the scan.
    pub(crate) is_pass_requested: Arc<AtomicBool>,
    /// Whether a value that does not fit its declared column is an error. Otherwise it is NULL, with a warning.
    pub(crate) refuses_misfits: bool,
    /// The maximum number of rows that the query needs.
    pub(crate) limit: Option<usize>,
    /// Detects misspelled column names. It is set only if the columns are declared and the entire topic is read.
    pub(crate) unseen: Option<Arc<UnseenColumns>>,
}

impl fmt::Debug for Scan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let range = |(partition, from, to): &PartitionRange| format!("{partition} {from}..{to}");
        f.write_str(&self.reader_ranges.iter().flatten().map(range).collect::<Vec<_>>().join(", "))
    }
}

/// Fetches the offset ranges that a scan assigns to one parallel reader.
pub(super) struct Reader {
    fetcher: Fetcher,
    progress: Arc<Progress>,
    /// The offsets of each partition that remain to be read.
    unread: BTreeMap<TopicPartition, std::ops::Range<i64>>,
    fetched: VecDeque<Fetched>,
    /// The number of rows that may still be returned under the scan's limit.
    rows_left: usize,
}

impl DataSource for Scan {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns: Vec<_> = self.decoder.schema().fields().iter().map(|field| &**field.name()).collect();
        write!(f, "offsets=[{self:?}], projection=[{}]", columns.join(", "))?;
        self.filter.iter().try_for_each(|filter| write!(f, ", broker_filter=[{filter}]"))?;
        self.limit.map_or(Ok(()), |limit| write!(f, ", limit={limit}"))
    }

    fn output_partitioning(&self) -> Partitioning {
        Partitioning::UnknownPartitioning(self.reader_ranges.len().max(1))
    }

    fn eq_properties(&self) -> EquivalenceProperties {
        EquivalenceProperties::new(Arc::clone(self.decoder.schema()))
    }

    /// Estimates the row count, which a join uses to keep its smaller side in memory. Transaction markers and compaction make it inexact.
    fn partition_statistics(&self, reader: Option<usize>) -> Result<Arc<Statistics>> {
        let assignments = self
            .reader_ranges
            .iter()
            .enumerate()
            .filter(|(index, _)| reader.is_none_or(|reader| reader == *index));
        let rows: i64 = assignments.flat_map(|(_, ranges)| ranges).map(|(_, from, to)| to - from).sum();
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
                if let Some(unseen) = scan.unseen.as_ref().filter(|_| reader.rows_left > 0) {
                    unseen.finish().iter().for_each(|warning| scan.progress.warnings.note(warning));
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
    pub(super) fn new(scan: &Scan, reader_index: usize) -> Self {
        let ranges = scan.reader_ranges.get(reader_index).map_or(&[][..], Vec::as_slice);
        let start_offsets = ranges.iter().map(|(partition, from, _)| (partition.clone(), *from)).collect();
        let mut fetcher = Fetcher::new(scan.client.apart(), Isolation::ReadCommitted, start_offsets)
            .only(scan.filter.clone())
            .in_responses_of(FETCH_RESPONSE_BYTES_MAX);
        fetcher.limit(DECODE_CHUNK_BYTES);
        scan.progress.total.fetch_add(ranges.iter().map(|(_, from, to)| to - from).sum(), Relaxed);
        Self {
            fetcher,
            progress: Arc::clone(&scan.progress),
            unread: ranges.iter().map(|(partition, from, to)| (partition.clone(), *from..*to)).collect(),
            fetched: VecDeque::new(),
            rows_left: scan.limit.unwrap_or(usize::MAX),
        }
    }

    /// Returns the next records, or `None` at the end of the ranges or at the limit.
    pub(super) async fn read(&mut self) -> Result<Option<Fetched>> {
        while self.rows_left > 0 {
            if let Some(mut fetched) = self.fetched.pop_front() {
                let end = self.unread.get(&fetched.of).map_or(0, |unread| unread.end);
                fetched.records.truncate(
                    fetched.records.partition_point(|record| record.offset < end).min(self.rows_left),
                );
                self.rows_left -= fetched.records.len();
                self.advance(&fetched.of, fetched.next);
                if !fetched.records.is_empty() {
                    if self.fetched.iter().all(|other| other.records.is_empty()) {
                        self.fetcher.prefetch().await.map_err(broker_error)?;
                    }
                    return Ok(Some(fetched));
                }
            } else if self.unread.is_empty() {
                break;
            } else {
                match self.fetcher.poll().await {
                    Ok(fetched) => self.fetched.extend(fetched),
                    // Retention has deleted the offset, so the query continues with the remaining records.
                    Err(Error::OutOfRange { of: partition, offset }) => {
                        self.skip_to_log_start(partition, offset).await.map_err(broker_error)?
                    }
                    Err(error) => return Err(broker_error(error)),
                }
            }
        }
        Ok(None)
    }

    /// Skips to the current log start offset of a partition, and counts the deleted offsets in a warning.
    async fn skip_to_log_start(
        &mut self,
        partition: TopicPartition,
        offset: i64,
    ) -> klamm_client::Result<()> {
        let log_start = self.fetcher.client().offsets([&partition], At::Earliest, true).await?[&partition];
        if log_start <= offset {
            return Err(Error::OutOfRange { of: partition, offset });
        }
        let deleted =
            self.unread.get(&partition).map_or(0, |unread| log_start.min(unread.end) - offset).max(0)
                as usize;
        self.progress.warnings.count(
            "offsets that were deleted before the statement read them",
            deleted,
            || format!("{partition} offset {offset}"),
        );
        self.advance(&partition, log_start);
        self.fetcher.seek(&partition, log_start);
        Ok(())
    }

    fn advance(&mut self, partition: &TopicPartition, next: i64) {
        let Some(unread) = self.unread.get_mut(partition) else { return };
        self.progress.read.fetch_add(next.min(unread.end) - unread.start, Relaxed);
        unread.start = next;
        if next >= unread.end {
            self.unread.remove(partition);
            self.fetcher.pause([partition]);
        }
    }
}
