//! `CREATE`, `DROP`, `PAUSE` and `RESUME`.
//!
//! Invariant: something exists exactly while the catalog has its entry. Its data are written before the entry, and removed after it.

use datafusion::{common::plan_err, error::Result};
use klamm_client::{ErrorCode, NewTopic};

use crate::{
    Access, ErrorKind,
    continuous::View,
    error::of_broker,
    plan::{IfExists, New},
    scope::Scope,
    store::{Entry, is_name},
    table,
    topic::Layout,
};

/// An id, and the topic with a view's state, are longer than the name.
const NAME_LENGTH_MAX: usize = 200;

impl Scope {
    pub(crate) async fn create(&self, name: &str, if_exists: IfExists, what: New) -> Result<()> {
        let store = self.shared.store()?;
        if !is_name(name) || name.len() > NAME_LENGTH_MAX {
            return plan_err!(
                "{name:?} can't be a name: use up to {NAME_LENGTH_MAX} letters, digits, dots, dashes and underscores"
            );
        }
        self.check(Access::Create, name)?;
        let taken = |kind: &str| match if_exists {
            IfExists::Keep => Ok(()),
            _ => Err(ErrorKind::Exists.because(format!("there is a {kind} {name} already"))),
        };
        let old = store.entry(name).await?;
        match &old {
            Some(Entry::Materialized(_)) if if_exists == IfExists::Replace => {
                return plan_err!("{name} is a materialized view: DROP it first");
            }
            Some(_) if if_exists == IfExists::Replace => self.check(Access::Delete, name)?,
            Some(old) => return taken(old.kind()),
            None => {}
        }
        // The entry hides the topic of its name, so it must be about that topic.
        self.check(Access::Describe, name)?;
        if self.has_topic(name).await? {
            match &what {
                New::Topic { options, .. } | New::Materialized { options, .. }
                    if options.text("topic").is_none_or(|topic| topic == name) =>
                {
                    self.check(Access::Alter, name)?;
                }
                _ => return taken("topic"),
            }
        }
        let entry = self.make(name, what).await?;
        if old.is_some() {
            store.replace(name, &entry).await?;
        } else if !store.add(name, &entry).await? {
            self.discard(entry).await?;
            return taken("table");
        }
        self.shared.views_changed.notify_one();
        match old {
            Some(old) => self.discard(old).await,
            None => Ok(()),
        }
    }

    async fn make(&self, name: &str, what: New) -> Result<Entry> {
        Ok(match what {
            New::Entry(entry) => entry,
            New::Table { plan, defaults } => {
                Entry::Table(Box::pin(table::create(self, name, plan, defaults)).await?)
            }
            New::Materialized { query, options } => {
                Entry::Materialized(Box::new(Box::pin(View::create(self, name, query, &options)).await?))
            }
            New::Topic { columns, options } => {
                let topic = options.text("topic").unwrap_or(name).to_owned();
                let format = options.text("format").unwrap_or("json");
                let layout =
                    Layout::declared(self, &topic, format, options.text("schema"), columns.schema().fields())
                        .await?;
                self.ensure_topic(NewTopic {
                    name: topic.clone(),
                    partitions: options.number("partitions")?,
                    ..NewTopic::default()
                })
                .await?;
                Entry::Topic { topic, layout }
            }
        })
    }

    /// Creates a topic unless it exists.
    pub(crate) async fn ensure_topic(&self, topic: NewTopic) -> Result<()> {
        if self.has_topic(&topic.name).await? {
            return Ok(());
        }
        match self.client()?.create_topic(&topic).await {
            Err(error) if error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS) => Err(of_broker(error)),
            _ => Ok(()),
        }
    }

    pub(crate) async fn drop_all(&self, names: &[String], if_exists: bool) -> Result<()> {
        let mut found = Vec::new();
        for name in names {
            match self.entry(name).await? {
                Some(entry) => found.push(self.check(Access::Delete, name).map(|()| (name, entry))?),
                None if if_exists => {}
                None if self.has_topic(name).await? => {
                    return plan_err!(
                        "{name} is a topic: `klamm topic delete {name}` deletes it with its records"
                    );
                }
                None => return Err(self.not_found(name).await),
            }
        }
        for (name, entry) in found {
            self.shared.store()?.remove(name).await?;
            self.discard(entry).await?;
        }
        Ok(())
    }

    /// Removes the data of an entry that the catalog does not have.
    async fn discard(&self, entry: Entry) -> Result<()> {
        match entry {
            Entry::Table(table) => self.shared.store()?.remove_table(&table.id).await,
            Entry::Materialized(view) => view.discard(&self.shared).await,
            Entry::Topic { .. } | Entry::View { .. } | Entry::External { .. } => Ok(()),
        }
    }

    pub(crate) async fn pause(&self, name: &str, is_paused: bool) -> Result<()> {
        let Some(Entry::Materialized(mut view)) = self.entry(name).await? else {
            return Err(ErrorKind::NotFound
                .because(format!("there is no materialized view {name}; SHOW QUERIES lists them")));
        };
        self.check(Access::Alter, name)?;
        view.is_paused = is_paused;
        self.shared.store()?.replace(name, &Entry::Materialized(view.clone())).await?;
        self.shared.views_changed.notify_one();
        if is_paused { view.fence(&self.shared).await } else { Ok(()) }
    }
}
