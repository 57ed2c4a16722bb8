//! Presents a topic of Debezium change events as a table of the current rows.
//!
//! Contract: each scan reads the entire topic. Unless the columns are declared, they are the union of the columns of all events. A
//! statement is planned with the columns of the newest events and of the previous scan, and is retried if its own scan finds others (see
//! `guess`).
//!
//! Code map: `reader` decodes a record, `event` parses it, using the types in `connect`, and `shape` infers the columns from
//! it. `scan` sorts the events, and `current` folds the events of each key into its current row. `feed` does that incrementally, for
//! materialized views. `unseen` finds declared columns that no event has.

mod connect;
mod current;
mod event;
mod feed;
mod reader;
mod scan;
mod shape;
mod unseen;

use std::{collections::VecDeque, fmt, sync::Arc};

use async_trait::async_trait;
use datafusion::{
    arrow::datatypes::{Field, Fields, Schema, SchemaRef},
    catalog::{Session, TableProvider},
    common::{plan_err, project_schema},
    error::Result,
    logical_expr::{Expr, TableType},
    physical_plan::{ExecutionPlan, execute_stream},
};
use futures_util::TryStreamExt as _;
use klamm_client::Isolation;
use klamm_registry_client::RegistryClient;
use parking_lot::Mutex;

pub(crate) use self::feed::{ChangeFeed, SourceRows};
use self::{
    connect::ConnectType,
    event::{EventError, EventParser},
    reader::EventReader,
    scan::DebeziumScan,
    shape::{COLUMNS_MAX, ObservedSchema},
};
use crate::{
    ErrorKind, Progress,
    entry::{CatalogEntry, ChangeEventSource, DebeziumOptions, TopicLayout, ValueFormat},
    error::broker_error,
    options::Options,
    scope::Scope,
    size::check_type_sizes,
    topic::{TopicTable, with_microsecond_timestamps},
};

/// The number of newest records that are sampled from each partition before a statement is planned.
const SAMPLE_RECORDS: i64 = 10;
const SAMPLE_PARTITIONS_MAX: usize = 50;
const CACHED_TOPICS_MAX: usize = 256;

/// The columns that recent scans found in each topic, oldest entry first.
#[derive(Default)]
struct ObservedSchemaCache(Mutex<VecDeque<(String, ObservedSchema)>>);

impl ObservedSchemaCache {
    fn get(&self, topic: &str) -> ObservedSchema {
        self.0
            .lock()
            .iter()
            .find(|(known, _)| known == topic)
            .map(|(_, shape)| shape.clone())
            .unwrap_or_default()
    }

    fn put(&self, topic: &str, shape: ObservedSchema) {
        let mut all = self.0.lock();
        all.retain(|(known, _)| known != topic);
        if all.len() == CACHED_TOPICS_MAX {
            all.pop_front();
        }
        all.push_back((topic.to_owned(), shape));
    }
}

/// Validates a `CREATE TABLE` with the format `debezium`, and returns its catalog entry.
pub(crate) async fn define_debezium_table(
    scope: &Scope,
    name: &str,
    columns: &Fields,
    options: &Options,
) -> Result<CatalogEntry> {
    if let Some(other) =
        ["schema", "schema_id", "partitions"].iter().find(|name| options.text(name).is_some())
    {
        return plan_err!("the format debezium has no option {other}");
    }
    let has_base64_decimals = match options.text("decimal_handling_mode") {
        None => None,
        Some(_) if columns.is_empty() => return plan_err!("decimal_handling_mode needs declared columns"),
        Some("precise") => Some(true),
        Some("string" | "double") => Some(false),
        Some(other) => {
            return plan_err!("decimal_handling_mode is '{other}'; expected precise, string or double");
        }
    };
    let topic = options.text("topic").unwrap_or(name).to_owned();
    if !scope.has_topic(&topic).await? {
        return Err(ErrorKind::NotFound
            .with_message(format!("there is no topic {topic}; name the connector's with topic = '…'")));
    }
    let columns = columns.iter().map(|field| (field.name().clone(), field.data_type().to_string())).collect();
    let debezium = DebeziumOptions { columns, has_base64_decimals };
    let layout = TopicLayout::declared(scope, &topic, "bytes", None, &Fields::empty()).await?;
    let table = DebeziumTable::open(scope, name, &topic, layout.clone(), &debezium).await?;
    check_type_sizes(table.schema.fields())?;
    if debezium.columns.is_empty() && table.source.sample(scope).await?.has_inferred_columns() {
        scope.progress.warnings.note(&format!(
            "the events of {topic} have no schema, so dates and times may show as numbers, and decimals as base64; declared columns convert them"
        ));
    }
    Ok(CatalogEntry::Topic { topic, layout, debezium: Some(debezium) })
}

/// A table of the current rows in a Debezium topic, opened for one caller. The broker checks the caller's permissions.
pub(crate) struct DebeziumTable {
    source: Arc<DebeziumSource>,
    schema: SchemaRef,
}

/// The topic of change events, with the settings for reading it.
struct DebeziumSource {
    /// The name of the table.
    name: String,
    topic: TopicTable,
    /// The declared columns. Empty if the columns are inferred from the events.
    declared: Fields,
    options: DebeziumOptions,
    registry: RegistryClient,
    shapes: Arc<ObservedSchemaCache>,
    progress: Arc<Progress>,
}

impl fmt::Debug for DebeziumTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "change events of {}", self.source.topic.name)
    }
}

impl DebeziumTable {
    pub(crate) async fn open(
        scope: &Scope,
        name: &str,
        topic: &str,
        layout: TopicLayout,
        debezium: &DebeziumOptions,
    ) -> Result<Self> {
        let source = Arc::new(DebeziumSource {
            name: name.to_owned(),
            topic: TopicTable::open_with_fixed_layout(scope, topic, layout).await?,
            declared: debezium.declared_fields()?,
            options: debezium.clone(),
            registry: scope.registry()?.clone(),
            shapes: scope.shared.caches.get(),
            progress: Arc::clone(&scope.progress),
        });
        let mut fields: Fields = source.declared_columns();
        if fields.is_empty() {
            let mut shape = source.sample(scope).await?;
            if shape.fields(false).is_empty() {
                shape = source.infer_from_all_events(&scope.context.state()).await?;
            }
            scope.progress.guesses.record_inferred_columns(shape.has_inferred_times());
            fields = source.fields(&shape)?;
        }
        if fields.is_empty() {
            return plan_err!(
                "{topic} has no change event with a row, so the columns of {name} are unknown: declare them; Avro events need their schemas in the registry, and flattened events are read with format = 'json'"
            );
        }
        Ok(Self { source, schema: Arc::new(Schema::new(fields)) })
    }
}

impl DebeziumOptions {
    fn declared_fields(&self) -> Result<Fields> {
        self.columns.iter().map(|(name, data_type)| Ok(Field::new(name, data_type.parse()?, true))).collect()
    }
}

/// Creates a parser for the `projected` columns of a table. `declared` is empty if the table's columns come from its events.
fn new_parser(
    projected: &Fields,
    declared: &Fields,
    has_base64_decimals: Option<bool>,
    shape: ObservedSchema,
) -> EventParser {
    let fields = projected.iter().filter_map(|field| declared.find(field.name()));
    let types = fields.map(|(_, field)| ConnectType::from_declared(field.data_type(), has_base64_decimals));
    EventParser::new(projected.clone(), (!declared.is_empty()).then(|| types.collect()), shape)
}

impl DebeziumSource {
    fn reader(&self, projected: &Fields, shape: ObservedSchema) -> EventReader {
        let parser = new_parser(projected, &self.declared, self.options.has_base64_decimals, shape);
        EventReader { parser, registry: self.registry.clone(), topic: self.topic.name.clone() }
    }

    fn declared_columns(&self) -> Fields {
        self.declared.iter().map(|field| with_microsecond_timestamps(field)).collect()
    }

    /// Returns the columns that the previous scan found, merged with those of the newest events.
    async fn sample(&self, scope: &Scope) -> Result<ObservedSchema> {
        let (client, topic) = (scope.client()?, &self.topic.name);
        let mut reader = self.reader(&Fields::empty(), self.shapes.get(topic));
        let mut partitions = client.partitions(topic, None).await.map_err(broker_error)?;
        partitions.truncate(SAMPLE_PARTITIONS_MAX);
        for (partition, offset) in client.tail(&partitions, SAMPLE_RECORDS).await.map_err(broker_error)? {
            for record in
                client.read(&partition, offset, Isolation::ReadCommitted).await.map_err(broker_error)?.records
            {
                if let Err(error @ EventError::UnsupportedFormat) = reader.event(&record).await? {
                    return plan_err!("{partition} offset {} can't be read: {error}", record.offset);
                }
            }
        }
        Ok(reader.parser.shape)
    }

    /// Reads the entire topic, and returns the columns of all its events.
    async fn infer_from_all_events(&self, state: &dyn Session) -> Result<ObservedSchema> {
        let mut reader = self.reader(&Fields::empty(), ObservedSchema::default());
        let mut records = execute_stream(self.records(state).await?, state.task_ctx())?;
        while let Some(batch) = records.try_next().await? {
            for (_, record) in scan::to_records(&batch) {
                _ = reader.event(&record).await?;
            }
        }
        Ok(reader.parser.shape)
    }

    async fn records(&self, state: &dyn Session) -> Result<Arc<dyn ExecutionPlan>> {
        let schema = self.topic.schema();
        let projection =
            scan::TOPIC_COLUMNS.iter().map(|name| schema.index_of(name)).collect::<Result<_, _>>()?;
        self.topic.scan(state, Some(&projection), &[], None).await
    }

    fn fields(&self, shape: &ObservedSchema) -> Result<Fields> {
        if shape.is_too_wide {
            return plan_err!(
                "the events of {} have more than {COLUMNS_MAX} columns: declare those that you need",
                self.name
            );
        }
        let fields = shape.fields(self.progress.guesses.keeps_times_as_text());
        check_type_sizes(&fields).map(|()| fields)
    }

    /// Checks that the columns found in all events are among the `assumed` ones. Otherwise it caches them, and fails with a request to
    /// retry the statement.
    fn check_assumed_columns(&self, shape: &ObservedSchema, assumed: &Fields) -> Result<()> {
        if !self.declared.is_empty() {
            return Ok(());
        }
        let found = self.fields(shape)?;
        if found.is_empty() || found == *assumed {
            return Ok(());
        }
        self.shapes.put(&self.topic.name, shape.clone());
        let Some(new) = found.iter().find(|field| !assumed.iter().any(|old| old == *field)) else {
            // Columns were only removed or reordered, so the rows are still correct.
            return Ok(());
        };
        let (name, column, data_type) = (&self.name, new.name(), new.data_type());
        let message = format!(
            "the events of {name} need the column {column} as {data_type}; run the statement again, or declare the columns"
        );
        Err(self.progress.guesses.retry_error(message, None))
    }
}

#[async_trait]
impl TableProvider for DebeziumTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        _: &[Expr],
        _: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let source = &self.source;
        if source.progress.guesses.writes() && source.declared.is_empty() {
            source
                .check_assumed_columns(&source.infer_from_all_events(state).await?, self.schema.fields())?;
        }
        let scan = DebeziumScan {
            source: Arc::clone(source),
            assumed: self.schema(),
            wanted: project_schema(&self.schema, projection)?,
            records: source.records(state).await?,
            shape: Mutex::default(),
        };
        Arc::new(scan).plan()
    }
}

impl Scope {
    /// Prepares the planning of a materialized view. If `query` follows a table of change events and no topic, binds that table's name to
    /// a topic of JSON rows, as a [`ChangeFeed`] produces them, and returns the feed's settings.
    pub(crate) async fn bind_change_event_source(&self, query: &str) -> Result<Option<ChangeEventSource>> {
        // Plan the query only to resolve its table names. Any error recurs when the view itself is planned.
        let _ = self.plan_text(query).await;
        let tables = Vec::from_iter(self.resolved.lock().tables.values().cloned());
        let sources = tables.iter().filter_map(|table| Some(&table.downcast_ref::<DebeziumTable>()?.source));
        let source = match Vec::from_iter(sources)[..] {
            [] => return Ok(None),
            [source, ..] if tables.iter().any(|table| table.is::<TopicTable>()) => {
                self.progress.warnings.note(&format!(
                    "the view joins {} as a table, so a change of its rows does not change earlier results",
                    source.name
                ));
                return Ok(None);
            }
            [source] => source,
            [first, second, ..] => {
                return plan_err!(
                    "a materialized view follows one table of change events, and this one reads {} and {}; use CREATE VIEW",
                    first.name,
                    second.name
                );
            }
        };
        let shape = source.infer_from_all_events(&self.context.state()).await?;
        let fields =
            if source.declared.is_empty() { source.fields(&shape)? } else { source.declared_columns() };
        let defaulted =
            fields.iter().map(|field| field.name().clone()).filter(|name| shape.has_default(name)).collect();
        let layout = TopicLayout::new(ValueFormat::Json, &fields);
        let topic = TopicTable::open_with_fixed_layout(self, &source.topic.name, layout).await?;
        // Plain views that are already resolved refer to the table of change events.
        self.resolved.lock().tables.clear();
        self.bind_table(&source.name, Arc::new(topic));
        Ok(Some(ChangeEventSource { options: source.options.clone(), defaulted }))
    }
}
