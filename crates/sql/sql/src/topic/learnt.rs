//! The layouts that scans have widened. A database remembers them, so a topic's misfits make one statement run again, and not each.
//!
//! Invariant: a layout is forgotten when its topic is replaced or loses records, since the values that widened it may be gone.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use datafusion::error::Result;
use klamm_client::TopicPartition;
use parking_lot::Mutex;

use super::sample::start_offsets;
use crate::{entry::Layout, scope::Scope};

const TABLES_MAX: usize = 256;

/// The most recently widened layouts, the oldest first.
#[derive(Default)]
struct Learnt(Mutex<VecDeque<Table>>);

struct Table {
    key: Key,
    layout: Layout,
    /// By column: the last value that has widened it, with its place.
    contradictions: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq)]
struct Key {
    table: String,
    topic_id: Option<[u8; 16]>,
    begins: BTreeMap<TopicPartition, i64>,
}

/// The place of one table in [`Learnt`].
#[derive(Clone)]
pub(crate) struct Learner {
    all: Arc<Learnt>,
    key: Key,
    /// What learning begins with while nothing is remembered.
    first: Option<Layout>,
}

impl Learner {
    pub(super) async fn new(scope: &Scope, table: &str, topic: &str) -> Result<Self> {
        let client = scope.client()?;
        let begins = start_offsets(client, topic).await?;
        let topic_id = client.known().topics.get(topic).map(|known| known.id.0);
        Ok(Self {
            all: scope.shared.caches.get(),
            key: Key { table: table.to_owned(), topic_id, begins },
            first: None,
        })
    }

    pub(super) fn known(&self) -> Option<Layout> {
        self.all.0.lock().iter().find(|table| table.key == self.key).map(|table| table.layout.clone())
    }

    /// What has last proved the column wrong.
    pub(super) fn contradiction(&self, column: &str) -> Option<String> {
        self.all.0.lock().iter().find(|table| table.key == self.key)?.contradictions.get(column).cloned()
    }

    pub(super) fn beginning_with(self, layout: Layout) -> Self {
        Self { first: Some(layout), ..self }
    }

    /// Remembers values that don't fit, and by column how they contradict it.
    pub(super) fn learn<'a>(
        &self,
        values: impl Iterator<Item = &'a [u8]>,
        contradictions: BTreeMap<String, String>,
    ) {
        let Some(first) = &self.first else { return };
        let mut all = self.all.0.lock();
        let known =
            all.iter().position(|table| table.key.table == self.key.table).and_then(|at| all.remove(at));
        let mut table = known
            .filter(|table| table.key == self.key && table.layout.format == first.format)
            .unwrap_or_else(|| Table {
                key: self.key.clone(),
                layout: first.clone(),
                contradictions: BTreeMap::new(),
            });
        table.layout = table.layout.widened(values);
        table.contradictions.extend(contradictions);
        if all.len() == TABLES_MAX {
            all.pop_front();
        }
        all.push_back(table);
    }
}
