//! A topic as a table: which of its records a query reads, and by how many readers.
//!
//! Invariant: all scans of one table end at the same offsets, the last stable ones when the first scan was planned.

mod bounds;
mod decode;
mod format;
pub(crate) mod hidden;
mod insert;
mod layout;
mod learnt;
mod misfits;
pub(crate) mod natural;
mod registry;
mod sample;
mod scan;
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
    bounds::Bounds,
    decode::hidden_fields,
    insert::TopicSink,
    learnt::Learner,
    scan::{PartitionRange, Scan},
    unseen::UnseenColumns,
};
pub(crate) use self::{
    decode::{DecodedRecords, Decoder, place},
    format::{bytes_of, texts},
    insert::{FirstError, producer},
    layout::in_microseconds,
    registry::has_schemas,
};
use crate::{
    Access,
    entry::{Format, Layout},
    error::broker_error,
    progress::Progress,
    scope::Scope,
    shared::Shared,
};

/// One decodes while another waits for the broker.
const READERS_PER_CORE: usize = 2;
/// A partition with fewer records than this has one reader.
const PIECE_RECORDS: i64 = 50_000;

/// A view reads at most so many records before it is created.
const VERIFIED_RECORDS: i64 = 20_000_000;

/// A topic, for one caller. The broker checks the caller's rights.
pub(crate) struct TopicTable {
    pub(crate) name: String,
    pub(crate) layout: Layout,
    /// None if the columns are declared, or a view has pinned them.
    learner: Option<Learner>,
    client: Client,
    registry: RegistryClient,
    shared: Arc<Shared>,
    progress: Arc<Progress>,
    schema: SchemaRef,
    ends: OnceCell<BTreeMap<TopicPartition, i64>>,
}

impl fmt::Debug for TopicTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "topic {}", self.name)
    }
}

impl TopicTable {
    /// A topic that the catalog does not have.
    pub(crate) async fn undeclared(scope: &Scope, topic: &str) -> Result<Self> {
        let learner = Learner::new(scope, topic, topic).await?;
        let layout = Layout::of_topic(scope, topic, learner.known()).await?;
        Self::learning(scope, topic, layout, learner).await
    }

    /// A table of the catalog. If it was created without columns, they are still inferred, or follow the registry.
    pub(crate) async fn declared(scope: &Scope, table: &str, topic: &str, layout: Layout) -> Result<Self> {
        if layout.has_reader_schemas() && scope.may(Access::Read, topic) {
            let now = Box::pin(Layout::of_registry(scope, topic)).await?;
            return Self::pinned(scope, topic, now.unwrap_or(layout)).await;
        }
        // What others have learnt names fields of the records. And a table whose topic is gone can still be described.
        if layout.inference.is_none() || !scope.may(Access::Read, topic) || !scope.has_topic(topic).await? {
            return Self::pinned(scope, topic, layout).await;
        }
        let learner = Learner::new(scope, table, topic).await?;
        let layout = learner.known().filter(|known| known.format == layout.format).unwrap_or(layout);
        Self::learning(scope, topic, layout, learner).await
    }

    async fn learning(scope: &Scope, topic: &str, layout: Layout, learner: Learner) -> Result<Self> {
        let Some(inference) = &layout.inference else { return Self::pinned(scope, topic, layout).await };
        let (guesses, mut inference) = (&scope.progress.guesses, Inference::clone(inference));
        guesses.note_inferred(inference.has_times());
        // What is learnt from this table must not keep other statements from having times.
        let learner = learner.beginning_with(layout.clone());
        if guesses.keeps_times_as_text() {
            inference.keep_times_as_text();
        }
        Ok(Self {
            learner: Some(learner),
            ..Self::pinned(scope, topic, layout.inferred_as(inference)).await?
        })
    }

    /// With exactly these columns. Whoever decodes with them has to look after misfits.
    pub(crate) async fn pinned(scope: &Scope, name: &str, layout: Layout) -> Result<Self> {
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
            ends: OnceCell::new(),
        })
    }

    /// The same topic with its inferred times as text. None if it has none.
    pub(crate) fn with_times_as_text(&self) -> Result<Option<Self>> {
        let Some(mut inference) = self.layout.inference.as_deref().filter(|known| known.has_times()).cloned()
        else {
            return Ok(None);
        };
        inference.keep_times_as_text();
        let layout = self.layout.inferred_as(inference);
        Ok(Some(Self {
            name: self.name.clone(),
            schema: schema_of(&layout)?,
            layout,
            learner: self.learner.clone(),
            client: self.client.clone(),
            registry: self.registry.clone(),
            shared: Arc::clone(&self.shared),
            progress: Arc::clone(&self.progress),
            ends: OnceCell::new(),
        }))
    }

    /// For each column that is text because its values have several types: the value that has shown that, if a scan has met it.
    pub(crate) fn text_reasons(&self) -> Vec<String> {
        let Some(inference) = &self.layout.inference else { return Vec::new() };
        let is_mixed =
            |name: &&String| inference.field(name).is_some_and(|field| !field.text_fallback_warnings(name).is_empty());
        let reason =
            |name: &String| match self.learner.as_ref().and_then(|learner| learner.contradiction(name)) {
                Some(contradiction) => format!("{contradiction}, so it is text"),
                None => {
                    format!("the column {name} of {} has values of several types, so it is text", self.name)
                }
            };
        self.layout.columns.iter().map(|(name, _)| name).filter(is_mixed).map(reason).collect()
    }

    /// The columns that are not hidden.
    pub(crate) fn fields(&self) -> Fields {
        self.schema.fields()[..self.schema.fields().len() - hidden::ALL.len()].into()
    }

    /// Makes the columns with these numbers.
    pub(crate) fn decoder(&self, projection: Option<&Vec<usize>>) -> Result<Decoder> {
        let decoder =
            Decoder::new(project_schema(&self.schema, projection)?, self.layout.clone(), self.fields());
        Ok(decoder.with_registry(&self.registry, &self.name, self.progress.guesses.takes_all_fields()))
    }

    /// Checks inferred columns against the topic's records, the newest [`VERIFIED_RECORDS`]. If it fails, the statement runs again with wider ones.
    pub(crate) async fn verify(&self, projection: Option<&Vec<usize>>, cores: usize) -> Result<()> {
        if self.learner.is_none() {
            return Ok(());
        }
        let mut ranges = self.ranges(&Bounds::default()).await.map_err(broker_error)?;
        let each = VERIFIED_RECORDS / ranges.len().max(1) as i64;
        ranges.iter_mut().for_each(|(_, from, to)| *from = (*to - each).max(*from));
        self.scan_of(projection, shared(ranges, READERS_PER_CORE * cores))?.verify().await
    }

    fn scan_of(&self, projection: Option<&Vec<usize>>, reader_ranges: Vec<Vec<PartitionRange>>) -> Result<Scan> {
        Ok(Scan {
            client: self.client.clone(),
            progress: Arc::clone(&self.progress),
            decoder: Arc::new(self.decoder(projection)?),
            reader_ranges,
            filter: None,
            learner: self.learner.clone(),
            is_pass_requested: Arc::default(),
            limit: None,
            unseen: None,
        })
    }

    /// The offsets to read of each partition: a half-open range.
    async fn ranges(&self, bounds: &Bounds) -> klamm_client::Result<Vec<PartitionRange>> {
        let client = &self.client;
        let stable =
            || async { client.offsets(&client.partitions(&self.name, None).await?, At::Latest, true).await };
        let ends = self.ends.get_or_try_init(stable).await?;
        let wanted = bounds.partitions.0.unwrap_or(0)..=bounds.partitions.1.unwrap_or(i64::MAX);
        let partitions: Vec<_> =
            ends.keys().filter(|of| wanted.contains(&of.partition.into())).cloned().collect();
        let begin = bounds.since_ms.filter(|ms| *ms > 0).map_or(At::Earliest, At::Time);
        let begins = client.offsets(&partitions, begin, true).await?;
        let (least, largest) = bounds.offsets;
        let range = |of: TopicPartition| {
            let from = begins[&of].max(least.unwrap_or(i64::MIN));
            let to = ends[&of].min(largest.map_or(i64::MAX, |largest| largest.saturating_add(1)));
            (from < to).then_some((of, from, to))
        };
        Ok(partitions.into_iter().filter_map(range).collect())
    }
}

fn schema_of(layout: &Layout) -> Result<SchemaRef> {
    let fields: Fields = layout.fields()?.iter().cloned().chain(hidden_fields().map(Arc::new)).collect();
    Ok(Arc::new(Schema::new(fields)))
}

/// Shares ranges among readers: each has several, or a part of a large one.
fn shared(ranges: Vec<PartitionRange>, readers: usize) -> Vec<Vec<PartitionRange>> {
    if ranges.len() >= readers {
        let mut shares = vec![Vec::new(); readers];
        ranges.into_iter().enumerate().for_each(|(at, range)| shares[at % readers].push(range));
        return shares;
    }
    let each = readers.div_ceil(ranges.len().max(1)) as i64;
    let cut = |(of, from, to): PartitionRange| {
        let count = ((to - from) / PIECE_RECORDS).clamp(1, each);
        let at = move |piece| from + (to - from) / count * piece;
        (0..count)
            .map(move |piece| (of.clone(), at(piece), if piece + 1 == count { to } else { at(piece + 1) }))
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
        Ok(filters.iter().map(|filter| Bounds::support(filter)).collect())
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let bounds = Bounds::of(filters);
        let ranges = self.ranges(&bounds).await.map_err(broker_error)?;
        let readers = match state.config().target_partitions() {
            1 => 1,
            cores => READERS_PER_CORE * cores,
        };
        let mut scan =
            Scan { filter: bounds.filter(), limit, ..self.scan_of(projection, shared(ranges, readers))? };
        if self.layout.format == Format::Json && self.layout.inference.is_none() && filters.is_empty() {
            let unseen = UnseenColumns::new(&self.name, self.fields(), scan.decoder.schema(), scan.reader_ranges.len());
            scan.unseen = Some(Arc::new(unseen));
        }
        if self.progress.guesses.writes() {
            scan.verify().await?;
        }
        self.layout.dialect.remarks(&self.name).for_each(|remark| self.progress.warnings.note(&remark));
        scan.decoder.remarks(&self.name).iter().for_each(|remark| self.progress.warnings.note(remark));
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
            Format::AvroConfluent(_) | Format::Registry(_) => true,
            Format::Json => has_schemas(&self.shared, &self.name).boxed().await?,
            _ => false,
        };
        let sink = TopicSink {
            registry: is_framed.then(|| self.registry.clone()),
            client: self.client.clone(),
            topic: self.name.clone(),
            layout: self.layout.clone(),
            schema: self.schema(),
        };
        Ok(Arc::new(DataSinkExec::new(input, Arc::new(sink), None)))
    }
}

#[cfg(test)]
#[test]
fn ranges_are_shared() {
    let range = |partition, from, to| (TopicPartition::new("t", partition), from, to);
    assert_eq!(shared(vec![range(0, 0, 10)], 4), [[range(0, 0, 10)]]);
    let cut = shared(vec![range(0, 5, 100_006)], 4);
    assert_eq!(cut, [[range(0, 5, 50_005)], [range(0, 50_005, 100_006)]]);
    let many = shared((0..3).map(|partition| range(partition, 0, 1 << 20)).collect(), 2);
    assert_eq!(many.iter().map(Vec::len).collect::<Vec<_>>(), [2, 1]);
    assert!(shared(vec![], 4).is_empty());
}
