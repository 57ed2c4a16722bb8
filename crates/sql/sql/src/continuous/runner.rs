//! The loop of one view: fetch records, work on them, commit.
//!
//! Invariant: what is in memory counts only once it is committed. Any error ends the runner, and the next one reads the state again.

mod intake;
mod reading;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use datafusion::{
    common::plan_err,
    error::Result,
    execution::memory_pool::{MemoryConsumer, MemoryReservation},
};
use klamm_client::{GroupMetadata, Origin, Producer, ProducerOptions, Record, TopicPartition};

use self::intake::Intake;
use super::{
    View,
    backlog::Backlog,
    checkpoint::{Checkpoint, position_record, row_record},
    emit::Output,
    name_of,
    outbox::Outbox,
    pipeline::Pipeline,
};
use crate::{
    ErrorKind,
    entry::{Entry, Layout},
    error::broker_error,
    scope::Scope,
    shared::Shared,
    topic::{FirstError, TopicTable, producer},
};

/// How often joined tables are read again. New partitions are looked for then, and before the watermark advances.
const REFRESH: Duration = Duration::from_secs(10);

type Records = BTreeMap<TopicPartition, Vec<Record>>;

/// The view with this id, if the catalog has it and it is not paused.
pub(super) async fn runnable(shared: &Shared, id: &str) -> Result<Option<View>> {
    Ok(match shared.store()?.entry(name_of(id)).await? {
        Some(Entry::Materialized(view)) if view.id == id && !view.is_paused => Some(*view),
        _ => None,
    })
}

pub(super) struct Runner {
    scope: Arc<Scope>,
    view: View,
    pipeline: Pipeline,
    known: Checkpoint,
    producer: (Producer, FirstError),
    memory: MemoryReservation,
    outbox: Outbox,
    backlog: Backlog,
    next_refresh: Duration,
    /// The offsets and the watermark of the last commit. The first step always commits, which ends an earlier error.
    committed: Option<(BTreeMap<i32, i64>, Option<i64>)>,
}

impl Runner {
    /// Runs a view until something fails. Returns at once if the view is paused or unknown.
    pub(super) async fn run(shared: Arc<Shared>, id: String) -> Result<()> {
        let Some(view) = runnable(&shared, &id).await? else { return Ok(()) };
        let options = ProducerOptions {
            transactional_id: Some(view.state_name()),
            linger: None,
            ..ProducerOptions::default()
        };
        let producer = producer(shared.internal_client()?, options).await?;
        // A PAUSE that came meanwhile has not fenced this producer.
        let Some(view) = runnable(&shared, &id).await? else { return Ok(()) };
        let mut known = Checkpoint::restore(&shared.internal_client()?, &view.state_name()).await?;
        let scope = Scope::new(&shared, &view.owner, &shared.view_runtime, None, Arc::default())?;
        shared.view_metrics.set(&id, known.position.metrics(&id));
        let pipeline = plan_for_state(&scope, &view, &mut known).await?;
        let memory =
            MemoryConsumer::new(format!("the state of {id}")).register(&shared.view_runtime.memory_pool);
        let outbox = Outbox::open(Arc::clone(&scope), &view, std::mem::take(&mut known.results)).await?;
        let (backlog, next_refresh) = Default::default();
        let mut runner = Self {
            scope,
            view,
            pipeline,
            known,
            producer,
            memory,
            outbox,
            backlog,
            next_refresh,
            committed: None,
        };
        let mut fetcher = runner.fetcher().await?;
        runner.backlog = runner.backlog().await?;
        loop {
            runner.next_refresh = runner.now() + REFRESH;
            while runner.now() < runner.next_refresh {
                runner.align(&mut fetcher).await?;
                let records = runner.fetch(&mut fetcher).await?;
                runner.check_sources()?;
                Box::pin(runner.step(records)).await?;
            }
            if runner.pipeline.joins_tables() {
                runner.pipeline = plan_for_state(&runner.scope, &runner.view, &mut runner.known).await?;
            }
            fetcher = runner.fetcher().await?;
        }
    }

    fn now(&self) -> Duration {
        self.scope.shared.env.clock.monotonic()
    }

    async fn step(&mut self, records: Records) -> Result<()> {
        let (mut output, before_ms) = (Output::default(), self.known.position.watermark.ms());
        let mut intake = self.take_in(records, &mut output).await?;
        let stop = intake.stop.take();
        if stop.is_none() {
            self.advance().await?;
        }
        self.work(intake, before_ms, &mut output).await?;
        self.commit(output, stop.is_some()).await?;
        self.scope.shared.view_metrics.set(&self.view.id, self.known.position.metrics(&self.view.id));
        if let Some(message) = stop {
            return Err(ErrorKind::Invalid.because(message));
        }
        self.outbox.write();
        Ok(())
    }

    /// `before_ms` is the watermark at which the rows were in time.
    async fn work(&mut self, mut intake: Intake, before_ms: Option<i64>, output: &mut Output) -> Result<()> {
        let Self { view, pipeline, known, memory, .. } = self;
        let Checkpoint { position, groups, buffers, .. } = known;
        let input = match &pipeline.join {
            None => intake.rows.remove(0),
            Some(join) => {
                join.step(buffers, intake.rows, position.watermark.ms(), memory.new_empty()).await?
            }
        };
        output.state.extend(buffers.take_changes().map(|(id, row)| row_record(id, row)));
        let of_windows = |watermark_ms: i64| watermark_ms - pipeline.window_lag_ms;
        if !input.is_empty() {
            let rows = pipeline.per_record.run(input).await?;
            match (&pipeline.grouped, &pipeline.tombstones) {
                (None, None) => output.add_rows(rows)?,
                (None, Some(_)) if intake.tombstones.is_empty() => output.add_in_order(rows, None)?,
                (None, Some(stage)) => {
                    output.add_in_order(rows, Some(stage.run(intake.tombstones).await?))?
                }
                (Some(grouped), _) => {
                    let folded =
                        grouped.folding.fold(groups, &rows, before_ms.map_or(i64::MIN, of_windows))?;
                    output.add_changed(grouped, view.emit, groups, folded).await?;
                }
            }
        }
        if let (Some(grouped), Some(watermark_ms)) = (&pipeline.grouped, position.watermark.ms()) {
            output.add_closed(grouped, view.emit, groups.close(of_windows(watermark_ms))).await?;
        }
        position.has_cut_times |= !pipeline.cuts.texts().is_empty();
        position.written += output.records.len();
        (known.position.state_rows, known.position.state_bytes) = (known.len(), known.bytes());
        memory.try_resize(known.bytes())
    }

    async fn commit(&mut self, mut output: Output, is_last: bool) -> Result<()> {
        self.outbox.queue(&mut self.known.position.sequence, &mut output).await?;
        let reached = Some((self.known.position.offsets.clone(), self.known.position.watermark.ms()));
        if output.state.is_empty() && reached == self.committed && !is_last {
            return Ok(());
        }
        self.view.check_rights(&self.scope)?;
        output.state.push(position_record(&self.known.position));
        let (state, offsets) = (self.view.state_name(), self.offsets());
        let (producer, failed) = &mut self.producer;
        let to_outputs = self
            .view
            .outputs()
            .zip([output.records, output.dead_letters])
            .map(|(topic, records)| (topic.clone(), None, records));
        for (topic, partition, records) in
            Vec::from_iter(to_outputs.chain([(state.clone(), Some(0), output.state)]))
        {
            for record in records {
                producer.send(&topic, partition, &record, Origin::default()).await.map_err(broker_error)?;
            }
        }
        // The position has the offsets that count. Those of the group show the lag to Kafka's tools.
        producer
            .send_offsets(GroupMetadata { group: state, member: String::new(), generation: -1 }, offsets)
            .await
            .map_err(broker_error)?;
        let committed = producer.commit().await;
        failed.check()?;
        self.committed = reached;
        committed.map_err(broker_error)
    }
}

/// Plans the query with the tables as they are now. `layouts` are the widened columns of its topics.
async fn plan(scope: &Scope, view: &View, layouts: &BTreeMap<String, Layout>) -> Result<Pipeline> {
    scope.start_statement();
    for source in view.sources() {
        let layout = layouts.get(&source.table).unwrap_or(&source.layout).clone();
        scope.pin(&source.table, Arc::new(TopicTable::pinned(scope, &source.topic, layout).await?));
    }
    let mut parsed = crate::Statement::one(&view.query)?.parse()?;
    let has_reals = !view.has_double_floats && klamm_sql_core::exact::floats_as_reals(&mut parsed);
    let query = if has_reals { parsed.to_string() } else { view.query.clone() };
    Box::pin(Pipeline::plan(scope, &query)).await
}

/// The same, if the plan fits the state.
async fn plan_for_state(scope: &Scope, view: &View, known: &mut Checkpoint) -> Result<Pipeline> {
    let pipeline = plan(scope, view, &known.layouts).await?;
    let (topics, encoding) = (pipeline.inputs.iter().map(|input| &input.source.topic), pipeline.encoding());
    if topics.ne(view.sources().map(|source| &source.topic))
        || known.len() > 0 && known.position.encoding != encoding
    {
        return plan_err!(
            "the query has another source or other types than its state; drop the view and create it again"
        );
    }
    known.position.encoding = encoding;
    Ok(pipeline)
}
