//! A per-database cache of the layouts that scans have widened, so that a topic's misfits cause a retry of one statement and not of every
//! statement.
//!
//! Invariant: a cached layout is invalidated when its topic is recreated or its earliest offsets advance, since the values that widened it
//! may be gone.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use datafusion::error::Result;
use klamm_client::TopicPartition;
use parking_lot::Mutex;

use super::sample::start_offsets;
use crate::{entry::TopicLayout, scope::Scope};

const CACHED_TABLES_MAX: usize = 256;

/// The cache of the most recently widened layouts, oldest first.
#[derive(Default)]
struct LayoutCache(Mutex<VecDeque<CachedLayout>>);

struct CachedLayout {
    key: LayoutCacheKey,
    layout: TopicLayout,
    /// For each column, a description of the last value that widened it, including that record's partition and offset.
    contradictions: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq)]
struct LayoutCacheKey {
    table: String,
    topic_id: Option<[u8; 16]>,
    start_offsets: BTreeMap<TopicPartition, i64>,
}

/// A handle that reads and widens one table's layout in the [`LayoutCache`].
#[derive(Clone)]
pub(crate) struct LayoutLearner {
    cache: Arc<LayoutCache>,
    key: LayoutCacheKey,
    /// The layout from which widening starts if the cache has no entry for the table.
    initial_layout: Option<TopicLayout>,
}

impl LayoutLearner {
    pub(super) async fn new(scope: &Scope, table: &str, topic: &str) -> Result<Self> {
        let client = scope.client()?;
        let start_offsets = start_offsets(client, topic).await?;
        let topic_id = client.known().topics.get(topic).map(|known| known.id.0);
        Ok(Self {
            cache: scope.shared.caches.get(),
            key: LayoutCacheKey { table: table.to_owned(), topic_id, start_offsets },
            initial_layout: None,
        })
    }

    pub(super) fn cached_layout(&self) -> Option<TopicLayout> {
        self.cache.0.lock().iter().find(|table| table.key == self.key).map(|table| table.layout.clone())
    }

    /// Returns a description of the last value that did not fit the column.
    pub(super) fn last_type_mismatch(&self, column: &str) -> Option<String> {
        self.cache.0.lock().iter().find(|table| table.key == self.key)?.contradictions.get(column).cloned()
    }

    pub(super) fn with_initial_layout(self, layout: TopicLayout) -> Self {
        Self { initial_layout: Some(layout), ..self }
    }

    /// Widens the cached layout to hold `values`, and stores each column's description of the mismatch.
    pub(super) fn learn<'a>(
        &self,
        values: impl Iterator<Item = &'a [u8]>,
        contradictions: BTreeMap<String, String>,
    ) {
        let Some(first) = &self.initial_layout else { return };
        let mut entries = self.cache.0.lock();
        let known = entries
            .iter()
            .position(|table| table.key.table == self.key.table)
            .and_then(|at| entries.remove(at));
        let mut table = known
            .filter(|table| table.key == self.key && table.layout.format == first.format)
            .unwrap_or_else(|| CachedLayout {
                key: self.key.clone(),
                layout: first.clone(),
                contradictions: BTreeMap::new(),
            });
        table.layout = table.layout.widened(values);
        table.contradictions.extend(contradictions);
        if entries.len() == CACHED_TABLES_MAX {
            entries.pop_front();
        }
        entries.push_back(table);
    }
}
