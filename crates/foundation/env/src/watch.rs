//! A watch channel like `tokio::sync::watch`, except that receivers wake in the order in which they started to wait. Tokio's receivers wake
//! in random order, so the simulator could not replay a seed. Tokio's channel is fine where only one task waits.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard};
use tokio::sync::Notify;

/// A read guard for the channel's value. The value can't change while the guard exists.
pub type Ref<'a, T> = MappedRwLockReadGuard<'a, T>;

/// The error that a waiting receiver gets when all senders have been dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the watch channel is closed")]
pub struct Closed;

struct Shared<T> {
    value: RwLock<Versioned<T>>,
    closed: AtomicBool,
    changed: Notify,
}

struct Versioned<T> {
    value: T,
    version: u64,
}

impl<T> Shared<T> {
    /// Returns the version and the value if they satisfy `predicate`.
    fn read_if(&self, predicate: &mut impl FnMut(&Versioned<T>) -> bool) -> Option<(u64, Ref<'_, T>)> {
        let current = self.value.read();
        predicate(&current)
            .then(|| (current.version, RwLockReadGuard::map(current, |current| &current.value)))
    }
}

/// The sending half of a watch channel. The channel closes when the last clone is dropped.
pub struct Sender<T>(Arc<CloseOnDrop<T>>);

struct CloseOnDrop<T>(Arc<Shared<T>>);

impl<T> Drop for CloseOnDrop<T> {
    fn drop(&mut self) {
        self.0.closed.store(true, Ordering::Release);
        self.0.changed.notify_waiters();
    }
}

/// The receiving half of a watch channel.
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

/// Creates a watch channel with an initial value, and returns its sender and first receiver.
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

impl<T> Sender<T> {
    /// Creates a channel with an initial value and no receivers.
    pub fn new(value: T) -> Self {
        let value = RwLock::new(Versioned { value, version: 0 });
        let shared = Shared { value, closed: AtomicBool::new(false), changed: Notify::new() };
        Self(Arc::new(CloseOnDrop(Arc::new(shared))))
    }

    /// Creates a receiver that treats the current value as already seen.
    pub fn subscribe(&self) -> Receiver<T> {
        let shared = Arc::clone(&self.0.0);
        let seen = shared.value.read().version;
        Receiver { shared, seen }
    }

    /// Borrows the current value.
    pub fn borrow(&self) -> Ref<'_, T> {
        RwLockReadGuard::map(self.0.0.value.read(), |versioned| &versioned.value)
    }

    /// Whether the channel has any receivers.
    pub fn has_receivers(&self) -> bool {
        Arc::strong_count(&self.0.0) > 1
    }

    /// Modifies the value in place, and notifies the receivers.
    pub fn send_modify(&self, change: impl FnOnce(&mut T)) {
        self.send_if_modified(|value| {
            change(value);
            true
        });
    }

    /// Modifies the value in place, and notifies the receivers only if `change` returns true. Returns the result of `change`.
    pub fn send_if_modified(&self, change: impl FnOnce(&mut T) -> bool) -> bool {
        let is_changed = {
            let mut versioned = self.0.0.value.write();
            let is_changed = change(&mut versioned.value);
            versioned.version += u64::from(is_changed);
            is_changed
        };
        if is_changed {
            self.0.0.changed.notify_waiters();
        }
        is_changed
    }

    /// Replaces the value, and notifies the receivers.
    pub fn send_replace(&self, value: T) {
        self.send_modify(|current| *current = value);
    }
}

impl<T> Receiver<T> {
    /// Borrows the current value without marking it as seen.
    pub fn borrow(&self) -> Ref<'_, T> {
        RwLockReadGuard::map(self.shared.value.read(), |versioned| &versioned.value)
    }

    /// Borrows the current value, and marks it as seen.
    pub fn borrow_and_see(&mut self) -> Ref<'_, T> {
        let value = self.shared.value.read();
        self.seen = value.version;
        RwLockReadGuard::map(value, |versioned| &versioned.value)
    }

    /// Waits for a change that this receiver has not seen.
    ///
    /// # Errors
    /// If all senders have been dropped, and there is no unseen change.
    pub async fn changed(&mut self) -> Result<(), Closed> {
        let seen = self.seen;
        self.wait(|current| current.version != seen).await.map(drop)
    }

    /// Waits until the value satisfies `predicate`, and returns it.
    ///
    /// # Errors
    /// If all senders have been dropped, and the final value does not satisfy `predicate`.
    pub async fn wait_for(&mut self, mut predicate: impl FnMut(&T) -> bool) -> Result<Ref<'_, T>, Closed> {
        self.wait(|current| predicate(&current.value)).await
    }

    async fn wait(&mut self, mut predicate: impl FnMut(&Versioned<T>) -> bool) -> Result<Ref<'_, T>, Closed> {
        let Self { shared, seen } = self;
        loop {
            let mut changed = pin!(shared.changed.notified());
            // Register for notifications before checking the value, so that any later change wakes this task.
            changed.as_mut().enable();
            let closed = shared.closed.load(Ordering::Acquire);
            if let Some((version, value)) = shared.read_if(&mut predicate) {
                *seen = version;
                return Ok(value);
            }
            if closed {
                return Err(Closed);
            }
            changed.await;
        }
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), seen: self.seen }
    }
}

impl<T: Default> Default for Sender<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[tokio::test]
    async fn receivers_wake_in_order() {
        let (sender, receiver) = channel(0);
        let woken = Arc::new(Mutex::new(Vec::new()));
        let tasks: Vec<_> = (0..50)
            .map(|number| {
                let (mut receiver, woken) = (receiver.clone(), Arc::clone(&woken));
                tokio::spawn(async move {
                    receiver.wait_for(|value| *value == 1).await.map(drop).unwrap();
                    woken.lock().push(number);
                })
            })
            .collect();
        tokio::task::yield_now().await;
        sender.send_replace(1);
        for task in tasks {
            task.await.unwrap();
        }
        assert_eq!(*woken.lock(), (0..50).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn a_change_is_seen_once() {
        let (sender, mut receiver) = channel(0);
        sender.send_modify(|value| *value += 1);
        sender.send_modify(|value| *value += 1);
        assert_eq!(receiver.changed().await, Ok(()));
        assert_eq!(*receiver.borrow(), 2);
        assert_eq!(*sender.borrow(), 2);
        let mut late = sender.subscribe();
        let other = sender.clone();
        drop(sender);
        other.send_replace(3);
        assert_eq!(late.changed().await, Ok(()));
        drop(other);
        assert_eq!(receiver.changed().await, Ok(()), "the last change is seen, too");
        assert_eq!(receiver.changed().await, Err(Closed));
        assert_eq!(late.wait_for(|value| *value == 4).await.err(), Some(Closed));
        assert_eq!(late.wait_for(|value| *value == 3).await.as_deref(), Ok(&3));
    }
}
