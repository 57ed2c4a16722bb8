//! Materialized views: queries that follow a topic (`docs/adr/0022`).
//!
//! Contract: each record counts exactly once. One Kafka transaction has a step's results, its changes of the state, and its source offsets.
//!
//! Code map: here, how a view is created, and in `status` how it is inspected. `supervisor` starts the views of this process. `runner` is one
//! view's loop. `pipeline` splits its query into `stage`s with the help of `lineage`, and `widening` says by the rules of `drift` whether its
//! columns may widen.
//! `grouping` keeps its groups with the help of `folding`, and `join` the rows of two topics. `event_time`, `watermark` and `backlog` say which
//! windows are complete. `emit` and `tombstones` say what goes out.
//! `checkpoint` has the form of the state's topic, `outbox` the results that wait, and `results` the view's table.

mod backlog;
mod checkpoint;
mod drift;
mod emit;
mod event_time;
mod folding;
mod grouping;
mod join;
mod lineage;
mod outbox;
mod pipeline;
mod results;
mod runner;
mod stage;
mod status;
mod supervisor;
mod tombstones;
mod watermark;
mod widening;

use std::{sync::Arc, time::Duration};

use datafusion::{catalog::TableProvider, common::plan_err, error::Result};
use klamm_client::{Client, NewTopic, TopicPartition};

use self::pipeline::Pipeline;
pub(crate) use self::{status::status_columns, supervisor::supervise};
use crate::{
    Access,
    entry::{Emit, Source, VIEW_PREFIX, View},
    error::broker_error,
    gc::{EntryData, StagedData},
    options::Options,
    scope::Scope,
    shared::Shared,
    topic::has_schemas,
};

/// What `WITH (…)` may have.
pub(crate) const OPTIONS: &[&str] = &[
    "topic",
    "partitions",
    "emit",
    "watermark_delay",
    "idle_timeout",
    "dead_letter_topic",
    "commit_interval",
];

/// The name of the view with this id.
fn name_of(id: &str) -> &str {
    id.rsplit_once('-').unwrap_or_default().0
}

impl View {
    /// Checks the query, and makes the topics and the table. The view runs once the catalog has it.
    pub(crate) async fn create(
        scope: &Scope,
        name: &str,
        query: String,
        options: &Options,
    ) -> Result<(Self, StagedData)> {
        if !scope.shared.runs_views {
            return plan_err!("a materialized view runs in a broker: use `klamm sql --server`");
        }
        let pipeline = Box::pin(Pipeline::plan(scope, &query)).await?;
        let emit = match (options.text("emit").unwrap_or("changes"), &pipeline.grouped) {
            ("final" | "changes", None) => Emit::Final,
            ("changes", Some(grouped)) if grouped.per_group.joins_tables => {
                return plan_err!("a view of changes reads tables only before its GROUP BY");
            }
            ("changes", _) => Emit::Changes,
            ("final", _) if pipeline.window.is_some() => Emit::Final,
            ("final", _) => {
                return plan_err!(
                    "groups without a window are never final; use TUMBLE, HOP or SESSION, or emit = 'changes'"
                );
            }
            (other, _) => return plan_err!("emit is '{other}'; expected 'final' or 'changes'"),
        };
        let view = Self {
            id: scope.shared.new_id(name),
            is_paused: false,
            query,
            has_double_floats: true,
            owner: scope.caller.clone(),
            source: pipeline.inputs[0].source.clone(),
            joined: pipeline.inputs.get(1).map(|input| input.source.clone()),
            topic: options.text("topic").unwrap_or(name).to_owned(),
            emit,
            watermark_delay_ms: options.millis("watermark_delay", "5 seconds")?,
            idle_timeout_ms: options.millis("idle_timeout", "10 seconds")?,
            commit_interval_ms: options.millis("commit_interval", "100 milliseconds")?,
            dead_letter_topic: options.text("dead_letter_topic").map(str::to_owned),
        };
        if view.outputs().any(|topic| view.sources().any(|source| source.topic == *topic))
            || view.dead_letter_topic.as_ref() == Some(&view.topic)
        {
            return plan_err!("the source, the results and the dead letters of a view need a topic each");
        }
        view.check_rights(scope)?;
        if Box::pin(has_schemas(&scope.shared, &view.topic)).await? {
            return plan_err!(
                "a view writes plain JSON, and the records of {} have schemas in the registry; name another topic",
                view.topic
            );
        }
        let compact = || ("cleanup.policy".to_owned(), "compact".to_owned());
        for topic in view.outputs() {
            let configs = (emit == Emit::Changes && *topic == view.topic).then(compact).into_iter().collect();
            scope
                .ensure_topic(NewTopic {
                    name: topic.clone(),
                    partitions: options.number("partitions")?,
                    replicas: None,
                    configs,
                })
                .await?;
        }
        let staged = StagedData::start(&scope.shared, EntryData { id: view.id.clone(), is_view: true }).await?;
        results::create(&scope.shared.store()?.table(&view.id), &pipeline.schema, emit).await?;
        let configs = vec![
            compact(),
            ("max.message.bytes".to_owned(), checkpoint::RECORD_BYTES_MAX.to_string()),
            ("delete.retention.ms".to_owned(), "3600000".to_owned()),
            // Apache Kafka does not compact its newest segment.
            ("segment.bytes".to_owned(), (2 * checkpoint::RECORD_BYTES_MAX).to_string()),
        ];
        let state = NewTopic { name: view.state_name(), partitions: Some(1), replicas: None, configs };
        scope.shared.internal_client()?.create_topic(&state).await.map_err(broker_error)?;
        Ok((view, staged))
    }

    fn state_name(&self) -> String {
        format!("{VIEW_PREFIX}{}", self.id)
    }

    fn idle_timeout(&self) -> Duration {
        Duration::from_millis(self.idle_timeout_ms as u64)
    }

    fn sources(&self) -> impl Iterator<Item = &Source> {
        std::iter::once(&self.source).chain(&self.joined)
    }

    /// Those that its topics have by now, once each.
    async fn partitions(&self, client: &Client) -> Result<Vec<TopicPartition>> {
        let mut all = client.partitions(&self.source.topic, None).await.map_err(broker_error)?;
        if let Some(joined) = self.joined.as_ref().filter(|joined| joined.topic != self.source.topic) {
            all.extend(client.partitions(&joined.topic, None).await.map_err(broker_error)?);
        }
        Ok(all)
    }

    /// A partition's number in the view's state. Those of a second topic count down from -1.
    fn number(&self, of: &TopicPartition) -> i32 {
        if of.topic == self.source.topic { of.partition } else { !of.partition }
    }

    /// It undoes [`Self::number`].
    fn partition(&self, number: i32) -> TopicPartition {
        match &self.joined {
            Some(joined) if number < 0 => TopicPartition::new(&joined.topic, !number),
            _ => TopicPartition::new(&self.source.topic, number),
        }
    }

    fn outputs(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.topic).chain(&self.dead_letter_topic)
    }

    /// The view's producer has the program's rights, since it writes the state, too. So the owner's are checked here.
    fn check_rights(&self, owner: &Scope) -> Result<()> {
        self.sources().try_for_each(|source| owner.check(Access::Read, &source.topic))?;
        self.outputs().try_for_each(|topic| owner.check(Access::Write, topic))
    }

    /// The results so far.
    pub(crate) async fn table(&self, scope: &Scope) -> Result<Arc<dyn TableProvider>> {
        results::read(scope, self).await
    }

    /// Whoever runs the view commits nothing more, and has to look at the catalog again.
    pub(crate) async fn fence(&self, shared: &Shared) -> Result<()> {
        shared.internal_client()?.abort_transaction(&self.state_name()).await.map_err(broker_error)
    }
}
