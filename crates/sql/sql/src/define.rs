//! `CREATE`, `DROP`, `PAUSE` and `RESUME`.
//!
//! Invariant: a table or view exists exactly while the catalog has its entry. Its data is written before the entry is added, and deleted
//! after the entry is removed. An entry is read again and changed under the lock of its name, so concurrent statements are serialized.

use std::sync::Arc;

use datafusion::{common::plan_err, error::Result};
use klamm_client::{ErrorCode, NewTopic};

use crate::{
    Access, Caller, ErrorKind, debezium,
    entry::{CatalogEntry, MaterializedView, ObjectKind, TopicLayout, ValueFormat},
    error::broker_error,
    gc::{self, CatalogEntryData, StagedDataGuard},
    lock::with_lock,
    plan::{IfExists, NewCatalogObject},
    scope::Scope,
    shared::Shared,
    store::is_valid_name,
    table,
};

/// The maximum length of a table or view name. It leaves space for the id and a view's state topic name, which are derived from it and
/// longer.
const NAME_LENGTH_MAX: usize = 200;

impl Scope {
    pub(crate) async fn create(
        &self,
        name: &str,
        if_exists: IfExists,
        object: NewCatalogObject,
    ) -> Result<()> {
        let store = self.shared.store()?;
        if !is_valid_name(name) || name.len() > NAME_LENGTH_MAX {
            return plan_err!(
                "{name:?} can't be a name: use up to {NAME_LENGTH_MAX} letters, digits, dots, dashes and underscores"
            );
        }
        self.check_access(Access::Create, name)?;
        let old = store.entry(name).await?;
        if !may_create(name, object.kind(), if_exists, old.as_ref(), self.check_access(Access::Delete, name))?
        {
            return Ok(());
        }
        // An entry hides the topic with the same name, so it is allowed only if it refers to that topic.
        self.check_access(Access::Describe, name)?;
        if self.has_topic(name).await? {
            match &object {
                NewCatalogObject::Topic { options, .. } | NewCatalogObject::Materialized { options, .. }
                    if options.text("topic").is_none_or(|topic| topic == name) =>
                {
                    self.check_access(Access::Alter, name)?;
                }
                _ => return name_conflict_result(name, if_exists, "topic"),
            }
        }
        let (entry, staged) = self.build_entry(name, object).await?;
        let may_delete = self.check_access(Access::Delete, name);
        let publish = write_entry(
            Arc::clone(&self.shared),
            self.caller.clone(),
            name.to_owned(),
            if_exists,
            may_delete,
            entry,
            staged,
        );
        let replaced = with_lock(&self.shared, name, Box::pin(publish)).await?;
        self.delete_unreferenced_data(replaced).await
    }

    async fn build_entry(
        &self,
        name: &str,
        object: NewCatalogObject,
    ) -> Result<(CatalogEntry, Option<StagedDataGuard>)> {
        Ok(match object {
            NewCatalogObject::CatalogEntry(entry) => (entry, None),
            NewCatalogObject::Table { plan, defaults } => {
                let (table, staged) = Box::pin(table::create(self, name, plan, defaults)).await?;
                (CatalogEntry::Table(table), Some(staged))
            }
            NewCatalogObject::Materialized { query, options } => {
                let (view, staged) = Box::pin(MaterializedView::create(self, name, query, &options)).await?;
                (CatalogEntry::Materialized(Box::new(view)), Some(staged))
            }
            NewCatalogObject::Topic { columns, options } if options.text("format") == Some("debezium") => (
                Box::pin(debezium::define_debezium_table(self, name, columns.schema().fields(), &options))
                    .await?,
                None,
            ),
            NewCatalogObject::Topic { options, .. } if options.text("decimal_handling_mode").is_some() => {
                return plan_err!("only the format debezium has a decimal_handling_mode");
            }
            NewCatalogObject::Topic { columns, options } => {
                let topic = options.text("topic").unwrap_or(name).to_owned();
                let format = options.text("format").unwrap_or("json");
                let mut layout = TopicLayout::declared(
                    self,
                    &topic,
                    format,
                    options.text("schema"),
                    columns.schema().fields(),
                )
                .await?;
                layout.schema_id = options.number("schema_id")?.map(i32::cast_unsigned);
                if layout.schema_id.is_some() && !matches!(layout.format, ValueFormat::AvroConfluent(_)) {
                    return plan_err!("only the format avro-confluent has a schema_id, beside its schema");
                }
                self.ensure_topic(NewTopic {
                    name: topic.clone(),
                    partitions: options.number("partitions")?,
                    ..NewTopic::default()
                })
                .await?;
                (CatalogEntry::Topic { topic, layout, debezium: None }, None)
            }
        })
    }

    /// Creates a topic unless it exists.
    pub(crate) async fn ensure_topic(&self, topic: NewTopic) -> Result<()> {
        if self.has_topic(&topic.name).await? {
            return Ok(());
        }
        match self.client()?.create_topic(&topic).await {
            Err(error) if error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS) => Err(broker_error(error)),
            _ => Ok(()),
        }
    }

    pub(crate) async fn drop_all(&self, kind: ObjectKind, names: &[String], if_exists: bool) -> Result<()> {
        let mut found: Vec<&String> = Vec::new();
        for name in names {
            match self.entry(name).await? {
                Some(_) if found.contains(&name) => {}
                Some(entry) => {
                    self.check_access(Access::Delete, name)?;
                    check_kind(name, &entry, kind)?;
                    found.push(name);
                }
                None if if_exists => {}
                None if self.has_topic(name).await? => {
                    return plan_err!(
                        "{name} is a topic: `klamm topic delete {name}` deletes it with its records"
                    );
                }
                None => return Err(self.table_not_found_error(name).await),
            }
        }
        for name in found {
            let remove_entry =
                remove_entry(Arc::clone(&self.shared), self.caller.clone(), name.clone(), kind, if_exists);
            let dropped = with_lock(&self.shared, name, remove_entry).await?;
            self.delete_unreferenced_data(dropped).await?;
        }
        Ok(())
    }

    /// Deletes data that the catalog no longer refers to. It also runs a garbage collection sweep, because a process may exit before its
    /// periodic sweep.
    async fn delete_unreferenced_data(&self, data: Option<CatalogEntryData>) -> Result<()> {
        if let Some(data) = data {
            data.delete(&self.shared).await?;
            gc::sweep(&self.shared).await;
        }
        Ok(())
    }

    pub(crate) async fn pause(&self, name: &str, is_paused: bool) -> Result<()> {
        expect_materialized_view(name, self.entry(name).await?)?;
        self.check_access(Access::Alter, name)?;
        let change = set_paused(Arc::clone(&self.shared), self.caller.clone(), name.to_owned(), is_paused);
        let view = with_lock(&self.shared, name, change).await?;
        if is_paused { view.fence(&self.shared).await } else { Ok(()) }
    }
}

/// Returns the outcome of a `CREATE` whose name is already in use: success with `IF NOT EXISTS`, and otherwise an error.
fn name_conflict_result(name: &str, if_exists: IfExists, kind: &str) -> Result<()> {
    match if_exists {
        IfExists::Keep => Ok(()),
        _ => Err(ErrorKind::Exists.with_message(format!("there is a {kind} {name} already"))),
    }
}

/// Fails if a statement would drop or replace another kind of object than it names.
fn check_kind(name: &str, entry: &CatalogEntry, named: ObjectKind) -> Result<()> {
    let kind = entry.object_kind();
    if kind == named {
        return Ok(());
    }
    plan_err!("{name} is not a {}; DROP {} removes it", named.keywords().to_lowercase(), kind.keywords())
}

/// Returns true if a `CREATE` may proceed, given the existing entry `old`, and false if it must succeed without effect.
fn may_create(
    name: &str,
    kind: ObjectKind,
    if_exists: IfExists,
    old: Option<&CatalogEntry>,
    may_delete: Result<()>,
) -> Result<bool> {
    match old {
        None => Ok(true),
        Some(old) if if_exists != IfExists::Replace => {
            name_conflict_result(name, if_exists, old.kind()).map(|()| false)
        }
        Some(CatalogEntry::Materialized(_)) => plan_err!("{name} is a materialized view: DROP it first"),
        Some(old) => may_delete.and_then(|()| check_kind(name, old, kind)).map(|()| true),
    }
}

/// Writes a catalog entry, and returns the data of the entry that it replaced. The caller must hold the lock of the name.
async fn write_entry(
    shared: Arc<Shared>,
    caller: Caller,
    name: String,
    if_exists: IfExists,
    may_delete: Result<()>,
    entry: CatalogEntry,
    staged: Option<StagedDataGuard>,
) -> Result<Option<CatalogEntryData>> {
    let store = shared.store()?;
    let old = store.entry(&name).await?;
    if !may_create(&name, entry.object_kind(), if_exists, old.as_ref(), may_delete)? {
        return Ok(None);
    }
    let replaced = match &old {
        Some(old) => CatalogEntryData::mark_dropped(&shared, old).await?,
        None => None,
    };
    if let Some(staged) = staged {
        staged.commit().await?;
    }
    if old.is_some() {
        store.replace(&name, &entry).await?;
    } else if !store.add(&name, &entry).await? {
        // Earlier releases take no lock, so one of them may have added the entry concurrently.
        CatalogEntryData::mark_dropped(&shared, &entry).await?;
        return name_conflict_result(&name, if_exists, "table").map(|()| None);
    }
    shared.host.audit(&caller, if old.is_some() { "replaced" } else { "created" }, entry.kind(), &name);
    shared.views_changed.notify_one();
    Ok(replaced)
}

/// Removes a catalog entry, and returns its data. The caller must hold the lock of the name.
async fn remove_entry(
    shared: Arc<Shared>,
    caller: Caller,
    name: String,
    kind: ObjectKind,
    if_exists: bool,
) -> Result<Option<CatalogEntryData>> {
    let store = shared.store()?;
    let entry = match store.entry(&name).await? {
        Some(entry) => entry,
        None if if_exists => return Ok(None),
        None => return Err(ErrorKind::NotFound.with_message(format!("another statement has dropped {name}"))),
    };
    check_kind(&name, &entry, kind)?;
    let dropped = CatalogEntryData::mark_dropped(&shared, &entry).await?;
    store.remove(&name).await?;
    shared.host.audit(&caller, "dropped", entry.kind(), &name);
    Ok(dropped)
}

/// Pauses or resumes a view in its catalog entry. The caller must hold the lock of the name.
async fn set_paused(
    shared: Arc<Shared>,
    caller: Caller,
    name: String,
    is_paused: bool,
) -> Result<Box<MaterializedView>> {
    let store = shared.store()?;
    let mut view = expect_materialized_view(&name, store.entry(&name).await?)?;
    view.is_paused = is_paused;
    if !is_paused {
        view.take_over_if_revoked(&*Scope::new(
            &shared,
            &caller,
            &shared.view_runtime,
            None,
            Arc::default(),
        )?)?;
    }
    store.replace(&name, &CatalogEntry::Materialized(view.clone())).await?;
    shared.host.audit(&caller, if is_paused { "paused" } else { "resumed" }, "materialized view", &name);
    shared.views_changed.notify_one();
    Ok(view)
}

fn expect_materialized_view(name: &str, entry: Option<CatalogEntry>) -> Result<Box<MaterializedView>> {
    match entry {
        Some(CatalogEntry::Materialized(view)) => Ok(view),
        _ => Err(ErrorKind::NotFound
            .with_message(format!("there is no materialized view {name}; SHOW QUERIES lists them"))),
    }
}
