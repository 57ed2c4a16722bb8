//! What the kinds of tables remember between statements, by type, so that the database need not know those types.
//!
//! Contract: a database has one cache of each type, which begins empty. Each cache bounds its own size.

use std::{any::Any, sync::Arc};

use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct Caches(Mutex<Vec<Arc<dyn Any + Send + Sync>>>);

impl Caches {
    pub(crate) fn get<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let mut all = self.0.lock();
        if let Some(known) = all.iter().find_map(|cache| Arc::clone(cache).downcast().ok()) {
            return known;
        }
        let cache = Arc::new(T::default());
        all.push(Arc::<T>::clone(&cache));
        cache
    }
}
