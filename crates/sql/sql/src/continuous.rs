//! Materialized views: continuous queries over topics (`docs/adr/0022`).
//!
//! Contract: each record is processed exactly once. A view works in steps, and one Kafka transaction commits a step's results, its state
//! changes and its source offsets.
//!
//! Code map: this file creates a view, `claim` keeps it out of foreign topics, and `status` reports on it. `supervisor` starts the views of this process, and `runner` is the loop
//! of one view. `pipeline` splits the query into `stage`s, using `lineage`. `widening` decides whether a column's type may widen, by the
//! rules in `drift`. `grouping` tracks the open groups, `folding` updates their aggregates, and `join` buffers the rows of two topics.
//! `event_time`, `watermark` and `backlog` determine which windows are complete. `emit` and `tombstones` build the output. `members`
//! takes replaced rows out of their groups. `checkpoint` defines the format of the state topic, `outbox` holds results until they are
//! written, and `results` is the view's table.

mod backlog;
mod checkpoint;
mod claim;
mod drift;
mod emit;
mod event_time;
mod folding;
mod grouping;
mod join;
mod lineage;
mod members;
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
use klamm_client::{Client, Compression, NewTopic, TopicPartition};
use klamm_sql_core::{exact, legacy::Rules};

use self::{pipeline::Pipeline, tombstones::is_compacted};
pub(crate) use self::{status::status_columns, supervisor::supervise_views};
use crate::{
    Access, ErrorKind, Statement,
    entry::{EmitMode, MaterializedView, VIEW_RESOURCE_PREFIX, ViewSource, stored_query},
    error::broker_error,
    gc::{CatalogEntryData, StagedDataGuard},
    options::Options,
    scope::Scope,
    shared::Shared,
    topic::has_schemas,
};

/// The options that `WITH (…)` accepts for a materialized view.
pub(crate) const VIEW_OPTIONS: &[&str] = &[
    "topic",
    "partitions",
    "emit",
    "watermark_delay",
    "idle_timeout",
    "dead_letter_topic",
    "commit_interval",
    "upsert",
];

/// Returns the name of a view, which is the part of its id before the last dash.
fn view_name(id: &str) -> &str {
    id.rsplit_once('-').unwrap_or_default().0
}

/// Warns the creator of a view that takes each record as an event of its own, if the view's readers may expect current rows.
async fn warn_of_replaced_records(scope: &Scope, pipeline: &Pipeline) -> Result<()> {
    let remedy = if pipeline.join.is_none() && pipeline.window.is_none() {
        "; upsert = true changes that"
    } else {
        ""
    };
    for input in &pipeline.inputs {
        let topic = &input.source.topic;
        if pipeline.tombstones.is_some() && pipeline.may_drop_records || is_compacted(scope, topic).await? {
            scope.progress.warnings.note(&format!(
                "the view keeps the results of a record of {topic} when a later record with the same key replaces it{remedy}"
            ));
        }
    }
    Ok(())
}

impl MaterializedView {
    /// Validates the query, and creates the view's topics and table. The view starts running once it is added to the catalog.
    pub(crate) async fn create(
        scope: &Scope,
        name: &str,
        query: String,
        options: &Options,
    ) -> Result<(Self, StagedDataGuard)> {
        if !scope.shared.runs_views {
            return plan_err!("a materialized view runs in a broker: use `klamm sql --server`");
        }
        let change_events = Box::pin(scope.bind_change_event_source(&query)).await?;
        let upsert = match (options.text("upsert"), &change_events) {
            (Some("true"), _) | (None, Some(_)) => Some(true),
            (Some("false"), None) => Some(false),
            (Some("false"), Some(_)) => return plan_err!("a view of change events needs upsert = true"),
            (None, None) => (options.text("emit") == Some("final")).then_some(false),
            (Some(other), _) => return plan_err!("upsert is '{other}'; expected true or false"),
        };
        let pipeline = Box::pin(Pipeline::plan(scope, &query, upsert)).await?;
        if options.text("upsert").is_none() && pipeline.upsert.is_none() {
            Box::pin(warn_of_replaced_records(scope, &pipeline)).await?;
        }
        let emit = match (options.text("emit").unwrap_or("changes"), &pipeline.grouped) {
            ("final", _) if pipeline.upsert.is_some() => {
                return plan_err!(
                    "results over rows that can be replaced are never final; use emit = 'changes'"
                );
            }
            ("changes", None) if pipeline.upsert.is_some() => EmitMode::Changes,
            ("final" | "changes", None) => EmitMode::Final,
            ("changes", Some(grouped)) if grouped.per_group.joins_tables => {
                return plan_err!("a view of changes reads tables only before its GROUP BY");
            }
            ("changes", _) => EmitMode::Changes,
            ("final", _) if pipeline.window.is_some() => EmitMode::Final,
            ("final", _) => {
                return plan_err!(
                    "groups without a window are never final; use TUMBLE, HOP or SESSION, or emit = 'changes'"
                );
            }
            (other, _) => return plan_err!("emit is '{other}'; expected 'final' or 'changes'"),
        };
        let view = Self {
            id: scope.shared.new_table_id(name),
            is_paused: false,
            query: stored_query::new(&query),
            has_double_floats: true,
            has_standard_rules: true,
            owner: scope.caller.clone(),
            stored_owner: scope.shared.host.new_owner(&scope.caller),
            source: pipeline.inputs[0].source.clone(),
            joined: pipeline.inputs.get(1).map(|input| input.source.clone()),
            upsert: Some(pipeline.upsert.is_some()),
            change_events,
            topic: options.text("topic").unwrap_or(name).to_owned(),
            emit,
            watermark_delay_ms: options.millis("watermark_delay", "5 seconds")?,
            idle_timeout_ms: options.millis("idle_timeout", "10 seconds")?,
            commit_interval_ms: options.millis("commit_interval", "100 milliseconds")?,
            dead_letter_topic: options.text("dead_letter_topic").map(str::to_owned),
        };
        if view.output_topics().any(|topic| view.sources().any(|source| source.topic == *topic))
            || view.dead_letter_topic.as_ref() == Some(&view.topic)
        {
            return plan_err!("the source, the results and the dead letters of a view need a topic each");
        }
        view.check_permissions(scope)?;
        if Box::pin(has_schemas(&scope.shared, &view.topic)).await? {
            return plan_err!(
                "a view writes plain JSON, and the records of {} have schemas in the registry; name another topic",
                view.topic
            );
        }
        if options.text("topic").is_none() && scope.has_topic(name).await? {
            Box::pin(claim::check_is_not_foreign(&scope.shared, name)).await?;
        }
        let compact = || ("cleanup.policy".to_owned(), "compact".to_owned());
        for topic in view.output_topics() {
            let configs =
                (emit == EmitMode::Changes && *topic == view.topic).then(compact).into_iter().collect();
            scope
                .ensure_topic(NewTopic {
                    name: topic.clone(),
                    partitions: options.number("partitions")?,
                    replicas: None,
                    configs,
                })
                .await?;
        }
        let staged =
            StagedDataGuard::start(&scope.shared, CatalogEntryData { id: view.id.clone(), is_view: true })
                .await?;
        results::create(&scope.shared.store()?.table(&view.id), &pipeline.schema, emit).await?;
        let configs = vec![
            compact(),
            ("max.message.bytes".to_owned(), checkpoint::RECORD_BYTES_MAX.to_string()),
            ("delete.retention.ms".to_owned(), "3600000".to_owned()),
            // Apache Kafka never compacts the active segment, so limit its size.
            ("segment.bytes".to_owned(), (2 * checkpoint::RECORD_BYTES_MAX).to_string()),
        ];
        let state = NewTopic { name: view.state_topic(), partitions: Some(1), replicas: None, configs };
        let client = scope.shared.internal_client()?;
        client.create_topic(&state).await.map_err(broker_error)?;
        if view.upsert == Some(true) {
            let (partition, marker) =
                (TopicPartition::new(&state.name, 0), [checkpoint::upsert_marker_record()]);
            Box::pin(client.append(&partition, &marker, Compression::default()))
                .await
                .map_err(broker_error)?;
        }
        Ok((view, staged))
    }

    fn rules(&self) -> Rules {
        match (self.has_standard_rules, stored_query::is_former(&self.query)) {
            (false, _) => Rules::LabelledZones,
            (true, true) => Rules::DataFusion,
            (true, false) => Rules::Postgres,
        }
    }

    /// Returns the query in today's grammar.
    pub(crate) fn current_query(&self) -> Result<String> {
        let query = Statement::one(&stored_query::read(&self.query))?;
        let mut parsed = query.parse()?;
        let has_reals = !self.has_double_floats && exact::floats_as_reals(&mut parsed);
        Ok(if has_reals { parsed.to_string() } else { query.to_string() })
    }

    fn state_topic(&self) -> String {
        format!("{VIEW_RESOURCE_PREFIX}{}", self.id)
    }

    fn idle_timeout(&self) -> Duration {
        Duration::from_millis(self.idle_timeout_ms as u64)
    }

    fn sources(&self) -> impl Iterator<Item = &ViewSource> {
        std::iter::once(&self.source).chain(&self.joined)
    }

    /// Returns the current partitions of the source topics. A topic that is joined to itself is listed once.
    async fn partitions(&self, client: &Client) -> Result<Vec<TopicPartition>> {
        let mut all = client.partitions(&self.source.topic, None).await.map_err(broker_error)?;
        if let Some(joined) = self.joined.as_ref().filter(|joined| joined.topic != self.source.topic) {
            all.extend(client.partitions(&joined.topic, None).await.map_err(broker_error)?);
        }
        Ok(all)
    }

    /// Returns the number that identifies a source partition in the view's state. The partitions of a second topic count down from -1.
    fn partition_number(&self, partition: &TopicPartition) -> i32 {
        if partition.topic == self.source.topic { partition.partition } else { !partition.partition }
    }

    /// Returns the source partition with this number. It is the inverse of `partition_number`.
    fn topic_partition(&self, number: i32) -> TopicPartition {
        match &self.joined {
            Some(joined) if number < 0 => TopicPartition::new(&joined.topic, !number),
            _ => TopicPartition::new(&self.source.topic, number),
        }
    }

    fn output_topics(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.topic).chain(&self.dead_letter_topic)
    }

    /// Checks that the owner may read the sources and write the outputs. The broker cannot enforce this: the view's producer also writes
    /// the state topic, so it has the process's own permissions.
    fn check_permissions(&self, owner: &Scope) -> Result<()> {
        self.check_not_revoked(&owner.shared)?;
        self.sources().try_for_each(|source| owner.check_access(Access::Read, &source.topic))?;
        self.output_topics().try_for_each(|topic| owner.check_access(Access::Write, topic))
    }

    fn is_revoked(&self, shared: &Shared) -> bool {
        shared.host.is_revoked(&self.owner, self.stored_owner.as_deref())
    }

    fn check_not_revoked(&self, shared: &Shared) -> Result<()> {
        match self.is_revoked(shared) {
            true => Err(ErrorKind::Denied.with_message(format!(
                "its owner {} was revoked; a user who may read its sources and write its topics takes it over with RESUME",
                self.owner.name()
            ))),
            false => Ok(()),
        }
    }

    /// Makes the caller the owner, if the present one was revoked.
    pub(crate) fn take_over_if_revoked(&mut self, scope: &Scope) -> Result<()> {
        if !self.is_revoked(&scope.shared) {
            return Ok(());
        }
        (self.owner, self.stored_owner) = (scope.caller.clone(), scope.shared.host.new_owner(&scope.caller));
        self.check_permissions(scope)
    }

    /// Returns a table with the view's results so far.
    pub(crate) async fn table(&self, scope: &Scope) -> Result<Arc<dyn TableProvider>> {
        results::read(scope, self).await
    }

    /// Fences the view's producer, so that its current runner can commit nothing more and must read the catalog again.
    pub(crate) async fn fence(&self, shared: &Shared) -> Result<()> {
        shared.internal_client()?.abort_transaction(&self.state_topic()).await.map_err(broker_error)
    }
}
