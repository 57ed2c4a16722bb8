//! The caches that table implementations retain between statements. They are looked up by type, so the database need not know those types.
//!
//! Contract: a database has one cache of each type, which starts empty. Each cache bounds its own size.

use std::{any::Any, sync::Arc};

use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct CachesByType(Mutex<Vec<Arc<dyn Any + Send + Sync>>>);

impl CachesByType {
    pub(crate) fn get<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let mut caches = self.0.lock();
        if let Some(existing) = caches.iter().find_map(|cache| Arc::clone(cache).downcast().ok()) {
            return existing;
        }
        let cache = Arc::new(T::default());
        caches.push(Arc::<T>::clone(&cache));
        cache
    }
}
