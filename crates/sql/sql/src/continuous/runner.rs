//! The loop of one view: fetch records, process them, and commit.
//!
//! Invariant: in-memory state takes effect only once it is committed. Any error stops the runner, and the next runner restores the state
//! from the state topic.

mod intake;
mod reading;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use datafusion::{
    common::plan_err,
    error::Result,
    execution::memory_pool::{MemoryConsumer, MemoryReservation},
};
use klamm_client::{GroupMetadata, Origin, Producer, ProducerOptions, Record, TopicPartition};

use self::intake::StepInput;
use super::{
    EmitMode, MaterializedView,
    backlog::Backlog,
    checkpoint::{Checkpoint, member_record, progress_record, row_record},
    emit::StepOutput,
    folding::GroupChanges,
    outbox::ResultOutbox,
    pipeline::{Pipeline, UpsertPlan},
    results::WriteMode,
    view_name,
};
use crate::{
    ErrorKind,
    debezium::ChangeFeed,
    entry::{CatalogEntry, TopicLayout},
    error::broker_error,
    scope::Scope,
    shared::Shared,
    topic::{FirstDeliveryError, TopicTable, producer},
};

/// The interval at which joined tables are reloaded and new partitions are discovered. The runner also checks for new partitions before the
/// watermark advances.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

type Records = BTreeMap<TopicPartition, Vec<Record>>;

/// Returns the view with this id, if it is in the catalog and is not paused.
pub(super) async fn runnable_view(shared: &Shared, id: &str) -> Result<Option<MaterializedView>> {
    Ok(match shared.store()?.entry(view_name(id)).await? {
        Some(CatalogEntry::Materialized(view)) if view.id == id && !view.is_paused => Some(*view),
        _ => None,
    })
}

pub(super) struct ViewRunner {
    scope: Arc<Scope>,
    view: MaterializedView,
    pipeline: Pipeline,
    checkpoint: Checkpoint,
    producer: (Producer, FirstDeliveryError),
    memory: MemoryReservation,
    outbox: ResultOutbox,
    /// Converts the source's records, if they are change events.
    feed: Option<ChangeFeed>,
    backlog: Backlog,
    /// The end offset that each partition had when the runner started.
    initial_end_offsets: BTreeMap<i32, i64>,
    next_refresh: Duration,
    /// The offsets and the watermark of the last commit. It starts as `None`, so the first step always commits, which clears an earlier
    /// error.
    committed: Option<(BTreeMap<i32, i64>, Option<i64>)>,
}

impl ViewRunner {
    /// Runs a view until an error occurs. Returns immediately if the view is paused or unknown.
    pub(super) async fn run(shared: Arc<Shared>, id: String) -> Result<()> {
        let Some(view) = runnable_view(&shared, &id).await? else { return Ok(()) };
        let options = ProducerOptions {
            transactional_id: Some(view.state_topic()),
            linger: None,
            ..ProducerOptions::default()
        };
        let producer = producer(shared.internal_client()?, options).await?;
        // Check again, because a PAUSE that ran before this producer was initialized has not fenced it.
        let Some(view) = runnable_view(&shared, &id).await? else { return Ok(()) };
        Box::pin(super::claim::claim(&shared, &view.topic)).await?;
        let mut checkpoint = Checkpoint::restore(&shared.internal_client()?, &view.state_topic()).await?;
        let scope = Scope::new(&shared, &view.owner, &shared.view_runtime, None, Arc::default())?;
        klamm_sql_core::planning::use_rules(&scope.context, view.rules());
        shared.view_metrics.set(&id, checkpoint.position.metrics(&id));
        let pipeline = plan_for_checkpoint(&scope, &view, &mut checkpoint).await?;
        let memory =
            MemoryConsumer::new(format!("the state of {id}")).register(&shared.view_runtime.memory_pool);
        let mode = match (view.emit, &pipeline.grouped) {
            (EmitMode::Final, _) => WriteMode::Append,
            (EmitMode::Changes, Some(_)) => WriteMode::Upsert,
            (EmitMode::Changes, None) => WriteMode::ReplaceAll,
        };
        let feed = view.change_events.as_ref().map(|events| {
            ChangeFeed::new(
                &scope,
                (&view.source, events),
                pipeline.inputs[0].decoder.schema(),
                pipeline.takes_all_fields,
            )
        });
        let feed = feed.transpose()?;
        let outbox =
            ResultOutbox::open(Arc::clone(&scope), &view, mode, std::mem::take(&mut checkpoint.results))
                .await?;
        let (backlog, initial_end_offsets, next_refresh) = Default::default();
        let mut runner = Self {
            scope,
            view,
            pipeline,
            checkpoint,
            producer,
            memory,
            outbox,
            feed,
            backlog,
            initial_end_offsets,
            next_refresh,
            committed: None,
        };
        let mut fetcher = runner.new_fetcher().await?;
        runner.find_backlog().await?;
        loop {
            runner.next_refresh = runner.now() + REFRESH_INTERVAL;
            while runner.now() < runner.next_refresh {
                runner.pause_partitions_ahead(&mut fetcher).await?;
                let records = runner.fetch(&mut fetcher).await?;
                runner.view.check_not_revoked(&runner.scope.shared)?;
                runner.check_sources_not_recreated()?;
                Box::pin(runner.step(records)).await?;
            }
            if runner.pipeline.joins_tables() {
                runner.pipeline =
                    plan_for_checkpoint(&runner.scope, &runner.view, &mut runner.checkpoint).await?;
            }
            fetcher = runner.new_fetcher().await?;
        }
    }

    fn now(&self) -> Duration {
        self.scope.shared.env.clock.monotonic()
    }

    async fn step(&mut self, records: Records) -> Result<()> {
        let (mut output, previous_watermark_ms) =
            (StepOutput::default(), self.checkpoint.position.watermark.ms());
        let mut intake = self.decode_step_input(records, &mut output).await?;
        let stop = intake.stop_reason.take();
        if stop.is_none() {
            self.advance_watermark().await?;
        }
        self.process(intake, previous_watermark_ms, &mut output).await?;
        self.commit(output, stop.is_some()).await?;
        self.scope.shared.view_metrics.set(&self.view.id, self.checkpoint.position.metrics(&self.view.id));
        if let Some(message) = stop {
            return Err(ErrorKind::Invalid.with_message(message));
        }
        self.outbox.write();
        Ok(())
    }

    /// Runs the step's rows through the pipeline. `previous_watermark_ms` is the watermark against which the rows were checked for
    /// lateness.
    async fn process(
        &mut self,
        mut intake: StepInput,
        previous_watermark_ms: Option<i64>,
        output: &mut StepOutput,
    ) -> Result<()> {
        let has_read_backlog = self.has_read_backlog();
        let Self { view, pipeline, checkpoint, memory, .. } = self;
        let Checkpoint { position, groups, buffers, members, .. } = checkpoint;
        let input = match &pipeline.join {
            None => intake.rows.remove(0),
            Some(join) => {
                join.step(buffers, intake.rows, position.watermark.ms(), memory.new_empty()).await?
            }
        };
        output.state.extend(buffers.take_changes().map(|(id, row)| row_record(id, row)));
        let window_watermark = |watermark_ms: i64| pipeline.window_watermark_ms(watermark_ms);
        let mut folded = GroupChanges::default();
        if !input.is_empty() {
            let rows = pipeline.per_record.run(input.clone()).await?;
            match (&pipeline.grouped, &pipeline.tombstones) {
                (None, _) if let Some(UpsertPlan::Rows(keys)) = &pipeline.upsert => {
                    output.add_upserts(view.emit, &intake.records, keys.run(input).await?, rows)?
                }
                (Some(grouped), _) if let Some(UpsertPlan::Groups(codec)) = &pipeline.upsert => {
                    folded = members.replace(
                        (&grouped.aggregator, codec),
                        groups,
                        (&intake.records, rows),
                        |key, value| output.state.push(member_record(key, value)),
                    )?;
                }
                (None, None) => output.add_rows(rows)?,
                (None, Some(_)) if intake.tombstones.is_empty() => {
                    output.add_rows_in_source_order(rows, None)?
                }
                (None, Some(stage)) => {
                    output.add_rows_in_source_order(rows, Some(stage.run(intake.tombstones).await?))?
                }
                (Some(grouped), _) => {
                    folded = grouped.aggregator.fold(
                        groups,
                        &rows,
                        previous_watermark_ms.map_or(i64::MIN, window_watermark),
                    )?;
                }
            }
        }
        if let Some(grouped) = &pipeline.grouped {
            if grouped.aggregator.roles.is_empty() {
                let is_emitted = &mut position.is_empty_result_emitted;
                output
                    .update_empty_result(grouped, groups, &mut folded, is_emitted, has_read_backlog)
                    .await?;
            }
            output.add_changed_groups(grouped, view.emit, groups, folded).await?;
        }
        if let (Some(grouped), Some(watermark_ms)) = (&pipeline.grouped, position.watermark.ms()) {
            output
                .add_closed_groups(grouped, view.emit, groups.close(window_watermark(watermark_ms)))
                .await?;
        }
        position.has_cut_times |= !pipeline.truncation_warnings.texts().is_empty();
        position.written += output.records.len();
        (checkpoint.position.state_rows, checkpoint.position.state_bytes) =
            (checkpoint.len(), checkpoint.bytes());
        memory.try_resize(checkpoint.bytes())
    }

    async fn commit(&mut self, mut output: StepOutput, is_stopping: bool) -> Result<()> {
        self.outbox.queue(&mut self.checkpoint.position.sequence, &mut output).await?;
        let progress =
            Some((self.checkpoint.position.offsets.clone(), self.checkpoint.position.watermark.ms()));
        if output.state.is_empty() && progress == self.committed && !is_stopping {
            return Ok(());
        }
        self.view.check_permissions(&self.scope)?;
        output.state.push(progress_record(&self.checkpoint.position));
        let (state, offsets) = (self.view.state_topic(), self.offsets());
        let (producer, first_error) = &mut self.producer;
        let to_outputs = self
            .view
            .output_topics()
            .zip([output.records, output.dead_letters])
            .map(|(topic, records)| (topic.clone(), None, records));
        for (topic, partition, records) in
            Vec::from_iter(to_outputs.chain([(state.clone(), Some(0), output.state)]))
        {
            for record in records {
                producer.send(&topic, partition, &record, Origin::default()).await.map_err(broker_error)?;
            }
        }
        // The position record holds the authoritative offsets. The consumer group's offsets only show the lag to Kafka's tools.
        producer
            .send_offsets(GroupMetadata { group: state, member: String::new(), generation: -1 }, offsets)
            .await
            .map_err(broker_error)?;
        let committed = producer.commit().await;
        first_error.check()?;
        self.committed = progress;
        committed.map_err(broker_error)
    }
}

/// Plans the view's query against the current tables. `layouts` holds the widened columns of its topics.
async fn plan_pipeline(
    scope: &Scope,
    view: &MaterializedView,
    layouts: &BTreeMap<String, TopicLayout>,
) -> Result<Pipeline> {
    scope.start_statement();
    for source in view.sources() {
        let layout = layouts.get(&source.table).unwrap_or(&source.layout).clone();
        scope.bind_table(
            &source.table,
            Arc::new(TopicTable::open_with_fixed_layout(scope, &source.topic, layout).await?),
        );
    }
    Box::pin(Pipeline::plan(scope, &view.current_query()?, view.upsert)).await
}

/// Like `plan_pipeline`, but fails if the plan is incompatible with the stored state.
async fn plan_for_checkpoint(
    scope: &Scope,
    view: &MaterializedView,
    checkpoint: &mut Checkpoint,
) -> Result<Pipeline> {
    let pipeline = plan_pipeline(scope, view, &checkpoint.layouts).await?;
    let (topics, encoding) = (pipeline.inputs.iter().map(|input| &input.source.topic), pipeline.encoding());
    if topics.ne(view.sources().map(|source| &source.topic))
        || checkpoint.len() > 0 && checkpoint.position.encoding != encoding
    {
        return plan_err!(
            "the query has another source or other types than its state; drop the view and create it again"
        );
    }
    checkpoint.position.encoding = encoding;
    Ok(pipeline)
}
