//! A topic as a table. It decides which offset ranges a query reads, and divides them among readers.
//!
//! Invariant: all scans of one table end at the same offsets, which are the last stable offsets at the time when the first scan was
//! planned.

mod bounds;
mod decode;
mod format;
pub(crate) mod hidden;
mod insert;
mod layout;
mod learnt;
mod misfits;
mod registry;
mod sample;
mod scan;
mod sender;
mod unseen;

use std::{collections::BTreeMap, fmt, sync::Arc};

use async_trait::async_trait;
use datafusion::{
    arrow::datatypes::{Fields, Schema, SchemaRef},
    catalog::{Session, TableProvider},
    common::project_schema,
    datasource::sink::DataSinkExec,
    datasource::source::DataSourceExec,
    error::{DataFusionError, Result},
    logical_expr::{Expr, TableProviderFilterPushDown, TableType, dml::InsertOp},
    physical_plan::ExecutionPlan,
};
use futures_util::FutureExt as _;
use klamm_client::{At, Client, TopicPartition};
use klamm_registry_client::RegistryClient;
use klamm_sql_core::infer::Inference;
use tokio::sync::OnceCell;

use self::{
    bounds::ScanBounds,
    decode::hidden_fields,
    insert::TopicSink,
    learnt::LayoutLearner,
    scan::{PartitionRange, Scan},
    unseen::UnseenColumns,
};
pub(crate) use self::{
    decode::{DecodedRecords, Decoder, record_location},
    format::{column_as_bytes, to_text_array},
    layout::with_microsecond_timestamps,
    registry::has_schemas,
    sender::{FirstDeliveryError, RecordSender, producer},
};
use crate::{
    Access,
    entry::{TopicLayout, ValueFormat},
    error::broker_error,
    progress::Progress,
    scope::Scope,
    shared::Shared,
};

/// Two readers per core let one decode while the other waits for the broker.
const READERS_PER_CORE: usize = 2;
/// The minimum number of records for each reader, when one partition is split among several readers.
const READER_RECORDS_MIN: i64 = 50_000;

/// The maximum number of records against which the inferred columns are checked before a materialized view is created.
const INFERENCE_CHECK_RECORDS_MAX: i64 = 20_000_000;

/// A topic, opened as a table for one caller. The broker checks the caller's permissions.
pub(crate) struct TopicTable {
    pub(crate) name: String,
    pub(crate) layout: TopicLayout,
    /// Widens the inferred columns when a scan finds misfits. `None` if the columns are declared, or a view has pinned them.
    learner: Option<LayoutLearner>,
    client: Client,
    registry: RegistryClient,
    shared: Arc<Shared>,
    progress: Arc<Progress>,
    schema: SchemaRef,
    end_offsets: OnceCell<BTreeMap<TopicPartition, i64>>,
}

impl fmt::Debug for TopicTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "topic {}", self.name)
    }
}

impl TopicTable {
    /// Opens a topic that has no catalog entry.
    pub(crate) async fn open_undeclared(scope: &Scope, topic: &str) -> Result<Self> {
        let learner = LayoutLearner::new(scope, topic, topic).await?;
        let layout = TopicLayout::of_topic(scope, topic, learner.cached_layout()).await?;
        Self::with_learner(scope, topic, layout, learner).await
    }

    /// Opens a topic table that has a catalog entry. If it was created without columns, they continue to be inferred, or to follow the
    /// registry.
    pub(crate) async fn declared(
        scope: &Scope,
        table: &str,
        topic: &str,
        layout: TopicLayout,
    ) -> Result<Self> {
        if layout.has_reader_schemas() && scope.is_allowed(Access::Read, topic) {
            let now = Box::pin(TopicLayout::of_registry(scope, topic)).await?;
            return Self::open_with_fixed_layout(scope, topic, now.unwrap_or(layout)).await;
        }
        // Use the stored columns if the caller may not read the topic, because the cached ones would reveal field names from its records.
        // Do the same if the topic was deleted, so that the table can still be described.
        if layout.inference.is_none()
            || !scope.is_allowed(Access::Read, topic)
            || !scope.has_topic(topic).await?
        {
            return Self::open_with_fixed_layout(scope, topic, layout).await;
        }
        let learner = LayoutLearner::new(scope, table, topic).await?;
        let layout = learner.cached_layout().filter(|known| known.format == layout.format).unwrap_or(layout);
        Self::with_learner(scope, topic, layout, learner).await
    }

    async fn with_learner(
        scope: &Scope,
        topic: &str,
        layout: TopicLayout,
        learner: LayoutLearner,
    ) -> Result<Self> {
        let Some(inference) = &layout.inference else {
            return Self::open_with_fixed_layout(scope, topic, layout).await;
        };
        let (guesses, mut inference) = (&scope.progress.guesses, Inference::clone(inference));
        guesses.record_inferred_columns(inference.has_times());
        // Give the learner the layout before its timestamps become text, so that the cached layout keeps them for other statements.
        let learner = learner.with_initial_layout(layout.clone());
        if guesses.keeps_times_as_text() {
            inference.keep_times_as_text();
        }
        Ok(Self {
            learner: Some(learner),
            ..Self::open_with_fixed_layout(scope, topic, layout.with_inferred_columns(inference)).await?
        })
    }

    /// Opens a topic with exactly the columns of `layout`, which are never widened. Code that decodes with them has to handle misfits
    /// itself.
    pub(crate) async fn open_with_fixed_layout(
        scope: &Scope,
        name: &str,
        layout: TopicLayout,
    ) -> Result<Self> {
        let layout = layout.with_schema_id(scope, name).await?;
        let schema = schema_of(&layout)?;
        let (client, progress) = (scope.client()?.clone(), Arc::clone(&scope.progress));
        Ok(Self {
            name: name.to_owned(),
            layout,
            learner: None,
            client,
            registry: scope.registry()?.clone(),
            shared: Arc::clone(&scope.shared),
            progress,
            schema,
            end_offsets: OnceCell::new(),
        })
    }

    /// Returns a copy of the table whose inferred timestamps are text, or `None` if it has no inferred timestamps.
    pub(crate) fn with_timestamps_as_text(&self) -> Result<Option<Self>> {
        let Some(mut inference) = self.layout.inference.as_deref().filter(|known| known.has_times()).cloned()
        else {
            return Ok(None);
        };
        inference.keep_times_as_text();
        let layout = self.layout.with_inferred_columns(inference);
        Ok(Some(Self {
            name: self.name.clone(),
            schema: schema_of(&layout)?,
            layout,
            learner: self.learner.clone(),
            client: self.client.clone(),
            registry: self.registry.clone(),
            shared: Arc::clone(&self.shared),
            progress: Arc::clone(&self.progress),
            end_offsets: OnceCell::new(),
        }))
    }

    /// Returns an explanation for each column that is text because its values have mixed types. It includes the offending value, if a scan
    /// has found one.
    pub(crate) fn mixed_type_explanations(&self) -> Vec<String> {
        let Some(inference) = &self.layout.inference else { return Vec::new() };
        let is_mixed = |name: &&String| {
            inference.field(name).is_some_and(|field| !field.text_fallback_warnings(name).is_empty())
        };
        let reason = |name: &String| match self
            .learner
            .as_ref()
            .and_then(|learner| learner.last_type_mismatch(name))
        {
            Some(contradiction) => format!("{contradiction}, so it is text"),
            None => {
                format!("the column {name} of {} has values of several types, so it is text", self.name)
            }
        };
        self.layout.columns.iter().map(|(name, _)| name).filter(is_mixed).map(reason).collect()
    }

    /// Returns the columns that are not hidden.
    pub(crate) fn fields(&self) -> Fields {
        self.schema.fields()[..self.schema.fields().len() - hidden::ALL.len()].into()
    }

    /// Creates a decoder for the columns at the indexes in `projection`, or for all columns.
    pub(crate) fn decoder(&self, projection: Option<&Vec<usize>>) -> Result<Decoder> {
        let decoder =
            Decoder::new(project_schema(&self.schema, projection)?, self.layout.clone(), self.fields());
        Ok(decoder.with_registry(&self.registry, &self.name, self.progress.guesses.takes_all_fields()))
    }

    /// Checks the inferred columns against the newest [`INFERENCE_CHECK_RECORDS_MAX`] records of the topic. On a mismatch it fails, and the statement
    /// is retried with wider columns.
    pub(crate) async fn verify(&self, projection: Option<&Vec<usize>>, cores: usize) -> Result<()> {
        if self.learner.is_none() {
            return Ok(());
        }
        let mut ranges = self.ranges(&ScanBounds::default()).await.map_err(broker_error)?;
        let records_per_partition = INFERENCE_CHECK_RECORDS_MAX / ranges.len().max(1) as i64;
        ranges.iter_mut().for_each(|(_, from, to)| *from = (*to - records_per_partition).max(*from));
        self.scan_of_ranges(projection, distribute_ranges(ranges, READERS_PER_CORE * cores))?.verify().await
    }

    fn scan_of_ranges(
        &self,
        projection: Option<&Vec<usize>>,
        reader_ranges: Vec<Vec<PartitionRange>>,
    ) -> Result<Scan> {
        Ok(Scan {
            client: self.client.clone(),
            progress: Arc::clone(&self.progress),
            decoder: Arc::new(self.decoder(projection)?),
            reader_ranges,
            filter: None,
            learner: self.learner.clone(),
            is_pass_requested: Arc::default(),
            refuses_misfits: false,
            limit: None,
            unseen: None,
        })
    }

    /// Returns the half-open offset range to read from each partition, omitting empty ranges.
    async fn ranges(&self, bounds: &ScanBounds) -> klamm_client::Result<Vec<PartitionRange>> {
        let client = &self.client;
        let stable =
            || async { client.offsets(&client.partitions(&self.name, None).await?, At::Latest, true).await };
        let ends = self.end_offsets.get_or_try_init(stable).await?;
        let wanted = bounds.partitions.0.unwrap_or(0)..=bounds.partitions.1.unwrap_or(i64::MAX);
        let partitions: Vec<_> =
            ends.keys().filter(|partition| wanted.contains(&partition.partition.into())).cloned().collect();
        let begin = bounds.since_ms.filter(|ms| *ms > 0).map_or(At::Earliest, At::Time);
        let start_offsets = client.offsets(&partitions, begin, true).await?;
        let (min_offset, max_offset) = bounds.offsets;
        let range = |partition: TopicPartition| {
            let from = start_offsets[&partition].max(min_offset.unwrap_or(i64::MIN));
            let to =
                ends[&partition].min(max_offset.map_or(i64::MAX, |max_offset| max_offset.saturating_add(1)));
            (from < to).then_some((partition, from, to))
        };
        Ok(partitions.into_iter().filter_map(range).collect())
    }
}

fn schema_of(layout: &TopicLayout) -> Result<SchemaRef> {
    let fields: Fields = layout.fields()?.iter().cloned().chain(hidden_fields().map(Arc::new)).collect();
    Ok(Arc::new(Schema::new(fields)))
}

/// Divides offset ranges among readers. Each reader gets one or more entire ranges, or a part of a large one.
fn distribute_ranges(ranges: Vec<PartitionRange>, readers: usize) -> Vec<Vec<PartitionRange>> {
    if ranges.len() >= readers {
        let mut shares = vec![Vec::new(); readers];
        ranges.into_iter().enumerate().for_each(|(at, range)| shares[at % readers].push(range));
        return shares;
    }
    let pieces_max = readers.div_ceil(ranges.len().max(1)) as i64;
    let cut = |(partition, from, to): PartitionRange| {
        let count = ((to - from) / READER_RECORDS_MIN).clamp(1, pieces_max);
        let at = move |piece| from + (to - from) / count * piece;
        (0..count).map(move |piece| {
            (partition.clone(), at(piece), if piece + 1 == count { to } else { at(piece + 1) })
        })
    };
    ranges.into_iter().flat_map(cut).map(|range| vec![range]).collect()
}

#[async_trait]
impl TableProvider for TopicTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(filters.iter().map(|filter| ScanBounds::pushdown_support(filter)).collect())
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let bounds = ScanBounds::of(filters);
        let ranges = self.ranges(&bounds).await.map_err(broker_error)?;
        let readers = match state.config().target_partitions() {
            1 => 1,
            cores => READERS_PER_CORE * cores,
        };
        let mut scan = Scan {
            filter: bounds.filter(),
            limit,
            ..self.scan_of_ranges(projection, distribute_ranges(ranges, readers))?
        };
        // A query that reads `_decode_error` can tell a misfit from a NULL. A materialized view must outlive a bad record.
        scan.refuses_misfits = scan.decoder.schema().column_with_name(hidden::DECODE_ERROR).is_none()
            && !Arc::ptr_eq(state.runtime_env(), &self.shared.view_runtime);
        if self.layout.format == ValueFormat::Json && self.layout.inference.is_none() && filters.is_empty() {
            let unseen = UnseenColumns::new(
                &self.name,
                self.fields(),
                scan.decoder.schema(),
                scan.reader_ranges.len(),
            );
            scan.unseen = Some(Arc::new(unseen));
        }
        if self.progress.guesses.writes() {
            scan.verify().await?;
        }
        self.layout.dialect.warnings(&self.name).for_each(|remark| self.progress.warnings.note(&remark));
        scan.decoder
            .mixed_type_warnings(&self.name)
            .iter()
            .for_each(|remark| self.progress.warnings.note(remark));
        Ok(DataSourceExec::from_data_source(scan))
    }

    async fn insert_into(
        &self,
        _: &dyn Session,
        input: Arc<dyn ExecutionPlan>,
        how: InsertOp,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        if how != InsertOp::Append {
            return Err(DataFusionError::Plan("records are added to topics, and replace nothing".to_owned()));
        }
        let is_framed = match self.layout.format {
            ValueFormat::AvroConfluent(_) | ValueFormat::Registry(_) => true,
            ValueFormat::Json => has_schemas(&self.shared, &self.name).boxed().await?,
            _ => false,
        };
        let sink = TopicSink {
            registry: is_framed.then(|| self.registry.clone()),
            client: self.client.clone(),
            internal_client: self.shared.internal_client()?,
            topic: self.name.clone(),
            layout: self.layout.clone(),
            schema: self.schema(),
        };
        Ok(Arc::new(DataSinkExec::new(input, Arc::new(sink), None)))
    }
}

#[cfg(test)]
#[test]
fn ranges_are_distributed_among_readers() {
    let range = |partition, from, to| (TopicPartition::new("t", partition), from, to);
    assert_eq!(distribute_ranges(vec![range(0, 0, 10)], 4), [[range(0, 0, 10)]]);
    let cut = distribute_ranges(vec![range(0, 5, 100_006)], 4);
    assert_eq!(cut, [[range(0, 5, 50_005)], [range(0, 50_005, 100_006)]]);
    let many = distribute_ranges((0..3).map(|partition| range(partition, 0, 1 << 20)).collect(), 2);
    assert_eq!(many.iter().map(Vec::len).collect::<Vec<_>>(), [2, 1]);
    assert!(distribute_ranges(vec![], 4).is_empty());
}
