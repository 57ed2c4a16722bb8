//! A partition's producers, in pages that clones and checkpoints share until one of their producers changes (`docs/adr/0093`).
//!
//! Invariant: the ids alone determine the pages. A page starts at each id for which [`starts_page`] holds, and no page is empty.

use std::{collections::BTreeMap, sync::Arc};

use klamm_model::ProducerId;

use crate::producer::Producer;

/// The mean number of producers in a page, as a power of two.
const PAGE_PRODUCERS_MEAN_LOG2: u32 = 5;
/// The key of the page that holds the ids below the first one that starts a page.
const LEADING_PAGE: ProducerId = ProducerId::MIN;

/// Producers with adjacent ids.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ProducerPage(pub(crate) BTreeMap<ProducerId, Producer>);

/// The producers of one partition, by id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ProducerMap {
    pages: BTreeMap<ProducerId, Arc<ProducerPage>>,
    count: usize,
}

/// The hashes of stored snapshots depend on this function, so it never changes. It is the finalizer of `SplitMix64`.
fn starts_page(id: ProducerId) -> bool {
    let mut hash = id.cast_unsigned().wrapping_add(0x9e37_79b9_7f4a_7c15);
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash.leading_zeros() >= PAGE_PRODUCERS_MEAN_LOG2
}

impl ProducerMap {
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn pages(&self) -> impl Iterator<Item = &Arc<ProducerPage>> {
        self.pages.values()
    }

    /// Iterates over the producers, sorted by id.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Producer> {
        self.pages().flat_map(|page| page.0.values())
    }

    pub(crate) fn get(&self, id: ProducerId) -> Option<&Producer> {
        self.pages.range(..=id).next_back()?.1.0.get(&id)
    }

    /// Returns the producer with this id, which `create` provides if there is none.
    pub(crate) fn get_or_insert_with(
        &mut self,
        id: ProducerId,
        create: impl FnOnce() -> Producer,
    ) -> &mut Producer {
        let mut key = self.page_key(id);
        if key != id && starts_page(id) {
            let following = self.split_off(key, id);
            self.pages.insert(id, Arc::new(following));
            key = id;
        }
        Arc::make_mut(self.pages.entry(key).or_default()).0.entry(id).or_insert_with(|| {
            self.count += 1;
            create()
        })
    }

    /// Adds a producer, or replaces the one with its id.
    pub(crate) fn insert(&mut self, producer: Producer) {
        let (id, epoch) = (producer.id, producer.epoch);
        *self.get_or_insert_with(id, || Producer::new(id, epoch)) = producer;
    }

    pub(crate) fn remove(&mut self, id: ProducerId) {
        let key = self.page_key(id);
        let Some(page) = self.pages.get_mut(&key).filter(|page| page.0.contains_key(&id)) else { return };
        Arc::make_mut(page).0.remove(&id);
        self.count -= 1;
        if key == id || page.0.is_empty() {
            let mut rest = Arc::unwrap_or_clone(self.pages.remove(&key).expect("it was just changed"));
            if !rest.0.is_empty() {
                let previous = self.page_key(id);
                Arc::make_mut(self.pages.entry(previous).or_default()).0.append(&mut rest.0);
            }
        }
    }

    fn page_key(&self, id: ProducerId) -> ProducerId {
        self.pages.range(..=id).next_back().map_or(LEADING_PAGE, |(key, _)| *key)
    }

    /// Takes the producers above `id` out of the page `key`. A page without any stays shared.
    fn split_off(&mut self, key: ProducerId, id: ProducerId) -> ProducerPage {
        let has_following = |page: &&mut Arc<ProducerPage>| page.0.range(id..).next().is_some();
        let Some(page) = self.pages.get_mut(&key).filter(has_following) else {
            return ProducerPage::default();
        };
        let following = Arc::make_mut(page).0.split_off(&id);
        if page.0.is_empty() {
            self.pages.remove(&key);
        }
        ProducerPage(following)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map_of(ids: impl IntoIterator<Item = ProducerId>) -> ProducerMap {
        let mut map = ProducerMap::default();
        ids.into_iter().for_each(|id| map.insert(Producer::new(id, 0)));
        map
    }

    #[test]
    fn the_ids_alone_determine_the_pages() {
        let scrambled = |count: i64| (0..count).map(|number| number * 389 % 1000);
        for removed in [0, 1, 500, 990, 1000] {
            let mut map = map_of(scrambled(1000));
            scrambled(removed).for_each(|id| map.remove(id));
            let mut expected: Vec<_> = scrambled(1000).skip(removed as usize).collect();
            expected.sort_unstable();
            assert!(map.values().map(|producer| producer.id).eq(expected.iter().copied()));
            assert!(expected.iter().all(|id| map.get(*id).is_some()) && map.len() == expected.len());
            assert_eq!(map, map_of(expected.iter().copied()));
            assert_eq!(map, map_of(expected.into_iter().rev()));
        }
    }

    #[test]
    fn page_boundaries_are_part_of_the_format() {
        let starts: Vec<_> = (0..200).filter(|id| starts_page(*id)).collect();
        assert_eq!(starts, [21, 48, 68, 120, 133, 173, 179, 186, 196]);
        assert!((25..40).contains(&(100_000 / map_of(0..100_000).pages().count())));
    }
}
