//! Distinguishes data that a later release wrote from damaged data. The former is intact, so it must never be repaired or deleted
//! (`docs/adr/0025`).
//!
//! The released errors of the store traits have one variant, `Damaged`, for both, and can't gain another. Their `is_newer` methods give the
//! cause. Only [`crate::Carrier`] and the adapter of the internal traits keep a [`NewerSet`] for that; Klamm's stores return typed errors.

use std::{borrow::Borrow, collections::BTreeSet};

use klamm_model::NEWER_RELEASE_PHRASE;
use parking_lot::Mutex;

/// The slots, segments or chunks in which a store has found data of a later release. Only error paths use it.
#[derive(Debug)]
pub struct NewerSet<K>(Mutex<BTreeSet<K>>);

impl<K> Default for NewerSet<K> {
    fn default() -> Self {
        Self(Mutex::new(BTreeSet::new()))
    }
}

impl<K: Ord> NewerSet<K> {
    /// Records that a later release wrote the data under `key`.
    pub fn insert(&self, key: K) {
        self.0.lock().insert(key);
    }

    /// True if `key` was inserted.
    pub fn contains<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.0.lock().contains(key)
    }
}

/// Returns the verb phrase for the message of a `Damaged` error. `Display` sees only the variant's released fields, so the choice is based
/// on the error's text. It affects only the wording.
pub(crate) fn damage_phrase(what: &str) -> &'static str {
    if what.contains(NEWER_RELEASE_PHRASE) { "can't be read" } else { "is damaged" }
}
