//! `CREATE`, `DROP`, `PAUSE` and `RESUME`.
//!
//! Invariant: a table or view exists exactly while the catalog has its entry. Its data is written before the commit that adds the entry,
//! and deleted after the one that removes it. A statement only changes its transaction, and the commit checks the entries that it has seen.

use std::{collections::BTreeSet, sync::Arc};

use datafusion::{arrow::datatypes::Fields, common::plan_err, error::Result};
use klamm_client::{ErrorCode, NewTopic};
use klamm_model::FormatLevel;

use crate::{
    Access, Caller, ErrorKind, debezium,
    dependents::{names_in, names_read_by},
    entry::{CatalogEntry, MaterializedView, ObjectKind, TopicLayout, ValueFormat, stored_query},
    error::broker_error,
    lock::with_locks,
    new_table::EmptyTable,
    options::Options,
    plan::{IfExists, NewCatalogObject},
    scope::Scope,
    shared::Shared,
    syntax::check_name,
};

impl Scope {
    /// Returns false if `IF NOT EXISTS` has applied.
    pub(crate) async fn create(
        &self,
        name: &str,
        if_exists: IfExists,
        object: NewCatalogObject,
    ) -> Result<bool> {
        self.shared.store()?;
        check_name(name)?;
        self.check_access(Access::Create, name)?;
        let is_temporary = matches!(object, NewCatalogObject::Table { is_temporary: true, .. });
        let old = match (is_temporary, self.is_temporary(name)) {
            (true, true) => self.entry(name).await?,
            (false, true) => return plan_err!("a temporary table has the name {name}; drop it first"),
            (_, false) => self.lasting_entry(name).await?,
        };
        if is_temporary && old.is_some() && !self.is_temporary(name) {
            return plan_err!("a temporary table can't hide {name}; choose another name");
        }
        if !may_create(name, object.kind(), if_exists, old.as_ref(), || {
            self.check_access(Access::Delete, name)
        })? {
            return Ok(false);
        }
        // An entry hides the topic with the same name, so it is allowed only if it refers to that topic.
        self.check_access(Access::Describe, name)?;
        if self.has_topic(name).await? {
            match &object {
                NewCatalogObject::Topic { options, rows: None, .. }
                | NewCatalogObject::Materialized { options, .. }
                    if options.text("topic").is_none_or(|topic| topic == name) =>
                {
                    self.check_access(Access::Alter, name)?;
                }
                _ => return name_conflict_result(name, if_exists, "topic").map(|()| false),
            }
        }
        let query = match &object {
            NewCatalogObject::Materialized { query, .. } => Some(query.clone()),
            NewCatalogObject::CatalogEntry(CatalogEntry::View { query }) => Some(stored_query::read(query)),
            _ => None,
        };
        if let Some(query) = query {
            self.shared.require_level(FormatLevel::POSTGRES_QUERIES, "a new view")?;
            self.depend_on(name, names_in(&query).0).await?;
        }
        let (entry, table) = self.build_entry(name, object).await?;
        {
            let changes = &mut self.transaction.lock().changes;
            old.iter().for_each(|old| changes.discard_data(old));
            match &table {
                Some(table) if is_temporary => {
                    changes
                        .temporary
                        .insert(name.to_owned(), (table.definition.clone(), Arc::clone(&table.staged)));
                }
                _ => {
                    changes.staged.extend(
                        table.as_ref().map(|table| (table.definition.id.clone(), Arc::clone(&table.staged))),
                    );
                    changes.audit.push((
                        if old.is_some() { "replaced" } else { "created" },
                        entry.kind(),
                        name.to_owned(),
                    ));
                    changes.set_entry(name, old, Some(entry));
                }
            }
        }
        if let Some(table) = table {
            Box::pin(table.fill(self, name)).await?;
        }
        Ok(true)
    }

    /// Makes the commit of the view `view` fail if one of the objects that it reads is dropped or renamed meanwhile.
    async fn depend_on(&self, view: &str, names: BTreeSet<String>) -> Result<()> {
        for name in names.iter().filter(|name| *name != view) {
            if self.is_temporary(name) {
                return plan_err!("a view can't read the temporary table {name}");
            }
            if let Some(entry) = self.entry(name).await? {
                self.transaction.lock().changes.set_entry(name, Some(entry.clone()), Some(entry));
            }
        }
        Ok(())
    }

    async fn build_entry(
        &self,
        name: &str,
        object: NewCatalogObject,
    ) -> Result<(CatalogEntry, Option<EmptyTable>)> {
        let entry = match object {
            NewCatalogObject::CatalogEntry(entry) => entry,
            NewCatalogObject::Table { plan, clauses, .. } => {
                let table = Box::pin(EmptyTable::create(self, name, plan, clauses)).await?;
                return Ok((CatalogEntry::Table(table.definition.clone()), Some(table)));
            }
            NewCatalogObject::Materialized { query, options } => {
                self.transaction.lock().check_is_autocommit("CREATE MATERIALIZED VIEW")?;
                let (view, staged) = Box::pin(MaterializedView::create(self, name, query, &options)).await?;
                self.transaction.lock().changes.staged.insert(view.id.clone(), Arc::new(staged));
                CatalogEntry::Materialized(Box::new(view))
            }
            NewCatalogObject::Topic { columns, options, .. }
                if options.text("format") == Some("debezium") =>
            {
                Box::pin(debezium::define_debezium_table(self, name, &columns, &options)).await?
            }
            NewCatalogObject::Topic { options, .. } if options.text("decimal_handling_mode").is_some() => {
                return plan_err!("only the format debezium has a decimal_handling_mode");
            }
            NewCatalogObject::Topic { columns, options, .. } => {
                Box::pin(self.declare_topic(name, &columns, &options)).await?
            }
        };
        Ok((entry, None))
    }

    async fn declare_topic(&self, name: &str, columns: &Fields, options: &Options) -> Result<CatalogEntry> {
        let topic = options.text("topic").unwrap_or(name).to_owned();
        let format = options.text("format").unwrap_or("json");
        let mut layout = TopicLayout::declared(self, &topic, format, options.text("schema"), columns).await?;
        layout.schema_id = options.number("schema_id")?.map(i32::cast_unsigned);
        if layout.schema_id.is_some() && !matches!(layout.format, ValueFormat::AvroConfluent(_)) {
            return plan_err!("only the format avro-confluent has a schema_id, beside its schema");
        }
        let partitions = options.number("partitions")?;
        self.ensure_topic(NewTopic { name: topic.clone(), partitions, ..NewTopic::default() }).await?;
        Ok(CatalogEntry::Topic { topic, layout, debezium: None })
    }

    /// Creates a topic unless it exists.
    pub(crate) async fn ensure_topic(&self, topic: NewTopic) -> Result<()> {
        if self.has_topic(&topic.name).await? {
            return Ok(());
        }
        self.transaction.lock().check_is_autocommit("creating a topic")?;
        match self.client()?.create_topic(&topic).await {
            Err(error) if error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS) => Err(broker_error(error)),
            _ => Ok(()),
        }
    }

    pub(crate) async fn drop_all(
        &self,
        kind: ObjectKind,
        names: &[String],
        if_exists: bool,
        cascade: bool,
    ) -> Result<()> {
        let mut found: Vec<(&String, CatalogEntry)> = Vec::new();
        for name in names {
            match self.entry(name).await? {
                Some(_) if found.iter().any(|(known, _)| *known == name) => {}
                Some(entry) => {
                    self.check_access(Access::Delete, name)?;
                    check_kind(name, &entry, kind)?;
                    found.push((name, entry));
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
        let mut unbound = Vec::new();
        for (name, entry) in found {
            let changes = &mut self.transaction.lock().changes;
            changes.discard_data(&entry);
            if changes.temporary.remove(name).is_none() {
                changes.audit.push(("dropped", entry.kind(), name.clone()));
                changes.set_entry(name, Some(entry), None).is_unbound = true;
                unbound.push(name.clone());
            }
        }
        while let Some(dropped) = unbound.pop() {
            for (name, view) in self.dependents(&dropped).await? {
                if !cascade {
                    return Err(ErrorKind::HasDependents.with_message(format!(
                        "{} reads {dropped}; drop it first, or add CASCADE to drop it too",
                        self.describe_dependent(&name)
                    )));
                }
                if !self.is_allowed(Access::Describe, &name) {
                    return Err(ErrorKind::Denied.with_message(format!(
                        "{} lacks the right Delete for a view that reads {dropped}",
                        self.caller.name()
                    )));
                }
                self.check_access(Access::Delete, &name)?;
                self.progress.warnings.note(&format!("the {} {name} is dropped too", view.kind()));
                let changes = &mut self.transaction.lock().changes;
                changes.audit.push(("dropped", view.kind(), name.clone()));
                changes.follow(&name, view, None, None).is_unbound = true;
                unbound.push(name);
            }
        }
        Ok(())
    }

    /// Returns the views that read `name`, including those that the caller may not describe.
    pub(crate) async fn dependents(&self, name: &str) -> Result<Vec<(String, CatalogEntry)>> {
        let all = self.lasting_entries().await?.into_iter();
        Ok(all.filter(|(view, entry)| view != name && names_read_by(entry).contains(name)).collect())
    }

    /// Names a view in a message, unless the caller may not see it.
    pub(crate) fn describe_dependent(&self, view: &str) -> String {
        match self.is_allowed(Access::Describe, view) {
            true => format!("the view {view}"),
            false => "a view of another user".to_owned(),
        }
    }

    pub(crate) async fn pause(&self, name: &str, is_paused: bool) -> Result<()> {
        expect_materialized_view(name, self.entry(name).await?)?;
        self.check_access(Access::Alter, name)?;
        self.transaction.lock().check_is_autocommit(if is_paused { "PAUSE" } else { "RESUME" })?;
        let change = set_paused(Arc::clone(&self.shared), self.caller.clone(), name.to_owned(), is_paused);
        let view = with_locks(&self.shared, &[name.to_owned()], Box::pin(change)).await?;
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
    may_delete: impl FnOnce() -> Result<()>,
) -> Result<bool> {
    match old {
        None => Ok(true),
        Some(old) if if_exists != IfExists::Replace => {
            name_conflict_result(name, if_exists, old.kind()).map(|()| false)
        }
        Some(CatalogEntry::Materialized(_)) => plan_err!("{name} is a materialized view: DROP it first"),
        Some(old) => may_delete().and_then(|()| check_kind(name, old, kind)).map(|()| true),
    }
}

/// Pauses or resumes a view in its catalog entry. The caller must hold the lock of the name.
async fn set_paused(
    shared: Arc<Shared>,
    caller: Caller,
    name: String,
    is_paused: bool,
) -> Result<Box<MaterializedView>> {
    let store = shared.store()?;
    let entry = store.committed_entry(&store.apply_records().await?, &name).await?;
    let mut view = expect_materialized_view(&name, entry)?;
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
    store.set_entry(&name, Some(&CatalogEntry::Materialized(view.clone()))).await?;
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
