//! Drivers that wrap another driver and inject faults. They are deterministic: only the faults that the test requests occur.
//!
//! - [`Held`] suspends calls. The test can apply a held put late, several times, or never. Any other call continues when the test releases
//!   it.
//! - [`Lossy`] returns scripted failures: responses that are lost before or after a put takes effect, rejected puts, failed gets, and
//!   partial deletes.

use std::{collections::VecDeque, sync::Arc};

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Yielder;
use crate::{Driver, Listing, Name, PutError, StorageError, Value, Written};

/// A call of one of the driver's methods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the driver's own calls")]
pub enum Op {
    Put(Name),
    Get(Name),
    List(Listing),
    Delete,
}

type HoldFilter = Box<dyn FnMut(&Op) -> bool + Send>;

struct HeldCall {
    op: Op,
    value: Value,
    waiter: Option<oneshot::Sender<Result<(), PutError>>>,
}

impl HeldCall {
    fn is_waiting(&self) -> bool {
        self.waiter.as_ref().is_some_and(|waiter| !waiter.is_closed())
    }

    fn respond(&mut self, result: Result<(), PutError>) {
        if let Some(waiter) = self.waiter.take() {
            let _ = waiter.send(result);
        }
    }
}

/// A driver that holds the calls that match a filter until the test releases them. Held calls are numbered in order of arrival.
pub struct Held<D: ?Sized> {
    driver: Arc<D>,
    filter: Mutex<HoldFilter>,
    calls: Mutex<Vec<HeldCall>>,
    gets_ahead: usize,
}

impl<D: Driver + ?Sized> Held<D> {
    /// Wraps a driver. No calls are held until a filter is set.
    pub fn new(driver: Arc<D>) -> Arc<Self> {
        Self::ahead(driver, 1)
    }

    /// Like `new`, but allows `gets_ahead` concurrent read-ahead gets.
    pub fn ahead(driver: Arc<D>, gets_ahead: usize) -> Arc<Self> {
        let filter = Mutex::new(Box::new(|_: &Op| false) as HoldFilter);
        Arc::new(Self { driver, filter, calls: Mutex::default(), gets_ahead })
    }

    /// Holds all future calls that match `filter`.
    pub fn hold(&self, filter: impl FnMut(&Op) -> bool + Send + 'static) {
        *self.filter.lock() = Box::new(filter);
    }

    /// Holds all future puts.
    pub fn hold_puts(&self) {
        self.hold(|op| matches!(op, Op::Put(_)));
    }

    /// Lets the next `calls` calls through, and holds only the one after them.
    pub fn hold_after(&self, mut calls: usize) {
        self.hold(move |_| {
            calls = calls.wrapping_sub(1);
            calls == usize::MAX
        });
    }

    /// Lets all future calls through. Calls that are already held stay held.
    pub fn pass(&self) {
        self.hold(|_| false);
    }

    /// Returns the held calls whose callers are still waiting, with their numbers.
    pub fn waiting(&self) -> Vec<(usize, Op)> {
        let calls = self.calls.lock();
        calls
            .iter()
            .enumerate()
            .filter(|(_, call)| call.is_waiting())
            .map(|(id, call)| (id, call.op))
            .collect()
    }

    /// Waits until at least `count` calls are waiting, and returns their numbers.
    pub async fn until(&self, count: usize) -> Vec<usize> {
        let mut yielder = Yielder::default();
        loop {
            let waiting = self.waiting();
            if waiting.len() >= count {
                return waiting.into_iter().map(|(id, _)| id).collect();
            }
            yielder.yield_now().await;
        }
    }

    /// Returns the number and value of every put that was ever held, starting at call number `from`.
    pub fn puts(&self, from: usize) -> Vec<(usize, Value)> {
        let calls = self.calls.lock();
        let puts = calls.iter().enumerate().skip(from).filter(|(_, call)| matches!(call.op, Op::Put(_)));
        puts.map(|(id, call)| (id, call.value.clone())).collect()
    }

    /// Releases a held call. A put is applied, even if it was applied before, and its caller gets the result if it is still waiting.
    pub async fn go(&self, id: usize) {
        let result = self.land(id).await;
        self.calls.lock()[id].respond(result);
    }

    /// Applies a held put, but reports to its caller that the response was lost.
    pub async fn go_unanswered(&self, id: usize) {
        let _ = self.land(id).await;
        self.lose(id);
    }

    /// Reports a lost response for a held put without applying it; it can still be applied later. Any other call fails without effect.
    pub fn lose(&self, id: usize) {
        self.calls.lock()[id].respond(Err(PutError::Unknown("lost".to_owned())));
    }

    /// Applies a held put to the store, but leaves its caller waiting.
    pub async fn land(&self, id: usize) -> Result<(), PutError> {
        let (op, value) = {
            let calls = self.calls.lock();
            (calls[id].op, calls[id].value.clone())
        };
        match op {
            Op::Put(name) => self.driver.put(name, value, Written::ignore()).await,
            _ => Ok(()),
        }
    }

    fn hold_if_matching(&self, op: Op, value: &Value) -> Option<oneshot::Receiver<Result<(), PutError>>> {
        if !(self.filter.lock())(&op) {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        self.calls.lock().push(HeldCall { op, value: value.clone(), waiter: Some(sender) });
        Some(receiver)
    }

    async fn wait_if_held(&self, op: Op) -> Result<(), StorageError> {
        match self.hold_if_matching(op, &Vec::new()) {
            Some(released) => match released.await {
                Ok(Err(error)) => Err(StorageError::Unavailable(error.to_string())),
                _ => Ok(()),
            },
            None => Ok(()),
        }
    }
}

#[async_trait]
impl<D: Driver + ?Sized> Driver for Held<D> {
    async fn put(&self, name: Name, value: Value, written: Written) -> Result<(), PutError> {
        match self.hold_if_matching(Op::Put(name), &value) {
            Some(released) => released.await.expect("the test keeps the driver"),
            None => self.driver.put(name, value, written).await,
        }
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        self.wait_if_held(Op::Get(name)).await?;
        self.driver.get(name).await
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        self.wait_if_held(Op::List(listing)).await?;
        self.driver.list(listing).await
    }

    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        self.wait_if_held(Op::Delete).await?;
        self.driver.delete(names).await
    }

    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, StorageError> {
        self.driver.confirm(name, prefix).await
    }

    fn gets_ahead(&self) -> usize {
        self.gets_ahead
    }
}

/// The scripted outcome of a put.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The put is passed to the driver normally.
    Done,
    /// The put does not take effect, and its response is lost.
    LostBefore,
    /// The put takes effect, but its response is lost.
    LostAfter,
    /// The store rejects the put.
    Refused,
}

#[derive(Default)]
struct FailureScript {
    fates: VecDeque<Fate>,
    failing_gets: usize,
    delete_only: Option<usize>,
}

/// A driver that returns scripted failures, and behaves like the wrapped driver once the script is exhausted.
pub struct Lossy<D: ?Sized> {
    driver: Arc<D>,
    script: Mutex<FailureScript>,
}

impl<D: Driver + ?Sized> Lossy<D> {
    /// Wraps a driver, with an empty script.
    pub fn new(driver: Arc<D>) -> Arc<Self> {
        Arc::new(Self { driver, script: Mutex::default() })
    }

    /// Sets the outcomes of the next puts.
    pub fn next_puts(&self, fates: impl IntoIterator<Item = Fate>) {
        self.script.lock().fates = fates.into_iter().collect();
    }

    /// Makes the next `count` gets fail.
    pub fn next_gets_fail(&self, count: usize) {
        self.script.lock().failing_gets = count;
    }

    /// Makes the next delete remove only its first `count` names, and then fail.
    pub fn next_delete_only(&self, count: usize) {
        self.script.lock().delete_only = Some(count);
    }
}

#[async_trait]
impl<D: Driver + ?Sized> Driver for Lossy<D> {
    async fn put(&self, name: Name, value: Value, written: Written) -> Result<(), PutError> {
        let lost = Err(PutError::Unknown("lost".to_owned()));
        let fate = self.script.lock().fates.pop_front().unwrap_or(Fate::Done);
        match fate {
            Fate::Done => self.driver.put(name, value, written).await,
            Fate::LostBefore => lost,
            Fate::LostAfter => self.driver.put(name, value, written).await.and(lost),
            Fate::Refused => Err(PutError::Refused("scripted rejection".to_owned())),
        }
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        let fails = {
            let mut script = self.script.lock();
            let fails = script.failing_gets > 0;
            script.failing_gets = script.failing_gets.saturating_sub(1);
            fails
        };
        if fails {
            return Err(StorageError::Unavailable("scripted get failure".to_owned()));
        }
        self.driver.get(name).await
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        self.driver.list(listing).await
    }

    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, StorageError> {
        self.driver.confirm(name, prefix).await
    }

    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        let only = self.script.lock().delete_only.take();
        match only {
            None => self.driver.delete(names).await,
            Some(count) => {
                self.driver.delete(&names[..count.min(names.len())]).await?;
                Err(StorageError::Unavailable("scripted partial delete".to_owned()))
            }
        }
    }
}
