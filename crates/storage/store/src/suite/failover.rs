//! Rule 11: a visible value may not be durable. The store is a simulated primary with a synchronous standby. While the standby is down, a
//! put becomes visible but gets no response, as in PostgreSQL after a restart. A failover loses such puts.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use async_trait::async_trait;
use klamm_model::Slot;
use parking_lot::Mutex;

use super::{
    Outcome, journal_over,
    owner::{Owner, claim, describe, head, key},
    run_scenario,
};
use crate::{
    AppendError, Driver, Journal, Listing, Name, PutError, StorageError, Value, Written, flatten,
    memory::MemoryStore,
};

const SCENARIO_TIMEOUT_SECONDS: u64 = 60;
const STANDBY_DOWN_MESSAGE: &str = "the standby is down";

/// Wraps the simulated store in the driver under test.
type DriverFactory = fn(Arc<dyn Driver>) -> Arc<dyn Driver>;

#[derive(Default)]
struct SimulatedPrimary {
    visible: MemoryStore,
    unreplicated: Mutex<Vec<Name>>,
    is_standby_down: AtomicBool,
    /// Whether the standby is promoted just before the next write.
    is_failover_due: AtomicBool,
}

impl SimulatedPrimary {
    async fn fail_over(&self) {
        let lost = std::mem::take(&mut *self.unreplicated.lock());
        self.visible.delete(&lost).await.expect("memory does not fail");
        self.is_standby_down.store(false, Ordering::Relaxed);
    }

    /// Returns true if a write that starts now reaches the standby. In that case, all earlier writes are replicated too.
    async fn replicates(&self) -> bool {
        if self.is_failover_due.swap(false, Ordering::Relaxed) {
            self.fail_over().await;
        }
        let is_up = !self.is_standby_down.load(Ordering::Relaxed);
        if is_up {
            self.unreplicated.lock().clear();
        }
        is_up
    }
}

#[async_trait]
impl Driver for SimulatedPrimary {
    async fn put(&self, name: Name, value: Value, _: Written) -> Result<(), PutError> {
        let replicates = self.replicates().await;
        self.visible.put(name, value, Written::ignore()).await?;
        if replicates {
            return Ok(());
        }
        self.unreplicated.lock().push(name);
        Err(PutError::Unknown(STANDBY_DOWN_MESSAGE.to_owned()))
    }

    async fn confirm(&self, name: Name, prefix: &[u8]) -> Result<bool, StorageError> {
        if !self.replicates().await {
            return Err(StorageError::Unavailable(STANDBY_DOWN_MESSAGE.to_owned()));
        }
        Ok(self.visible.get(name).await?.is_some_and(|value| flatten(value).starts_with(prefix)))
    }

    async fn get(&self, name: Name) -> Result<Option<Value>, StorageError> {
        self.visible.get(name).await
    }

    async fn list(&self, listing: Listing) -> Result<Vec<Name>, StorageError> {
        self.visible.list(listing).await
    }

    async fn delete(&self, names: &[Name]) -> Result<(), StorageError> {
        self.visible.delete(names).await
    }
}

/// The fixture of a failover scenario: an owner that has written `T1 a`, and a second broker's client of the same journal.
struct FailoverFixture {
    connect: DriverFactory,
    primary: Arc<SimulatedPrimary>,
    owner: Owner,
    journal: Arc<dyn Journal>,
    other: Arc<dyn Journal>,
}

impl FailoverFixture {
    async fn new(connect: DriverFactory) -> Self {
        let primary = Arc::new(SimulatedPrimary::default());
        let open =
            || -> Arc<dyn Journal> { journal_over(&connect(Arc::<SimulatedPrimary>::clone(&primary))) };
        let (journal, other) = (open(), open());
        let mut owner = Owner::take_over(&*journal, 1, 0).await;
        owner.append(&*journal, "a").await;
        Self { connect, primary, owner, journal, other }
    }

    async fn append_without_standby(&mut self) -> Result<(), AppendError> {
        self.primary.is_standby_down.store(true, Ordering::Relaxed);
        self.journal.append(self.owner.records("b"), Written::ignore()).await
    }

    /// Reads the journal through a new client, because the driver under test may store values in a form of its own.
    async fn stored(&self) -> String {
        let driver = (self.connect)(Arc::<SimulatedPrimary>::clone(&self.primary));
        describe(&*journal_over(&driver)).await
    }
}

/// Runs the failover scenarios. `connect` wraps the simulated store in the driver under test, such as a cache.
pub async fn failover_outcomes(connect: DriverFactory) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    macro_rules! run {
        ($($scenario:ident)*) => {$(
            let result = run_scenario(Box::pin($scenario(FailoverFixture::new(connect).await)), SCENARIO_TIMEOUT_SECONDS).await;
            outcomes.push(Outcome { scenario: concat!("failover::", stringify!($scenario)), result });
        )*};
    }
    run!(unreplicated_append_fails takeover_leaves_no_gap lost_entries_are_not_cached
        followers_read_durable_entries unreplicated_marker_deletes_nothing);
    outcomes
}

async fn unreplicated_append_fails(mut setup: FailoverFixture) {
    let appended = setup.append_without_standby().await;
    assert!(matches!(appended, Err(AppendError::Unknown(Slot(2), _))), "{appended:?}");
}

/// The failover happens between the candidate's scan and its first write.
async fn takeover_leaves_no_gap(mut setup: FailoverFixture) {
    let _ = setup.append_without_standby().await;
    setup.primary.is_failover_due.store(true, Ordering::Relaxed);
    Owner::take_over(&*setup.other, 2, 0).await.append(&*setup.other, "c").await;
    assert_eq!(setup.stored().await, "T1 a T2 c");
}

async fn lost_entries_are_not_cached(mut setup: FailoverFixture) {
    let _ = setup.append_without_standby().await;
    assert!(
        Owner::try_take_over(&*setup.journal, claim(1, 1)).await.is_err(),
        "a takeover needs the standby"
    );
    setup.primary.fail_over().await;
    Owner::take_over(&*setup.journal, 1, 2).await.append(&*setup.journal, "c").await;
    assert_eq!(setup.stored().await, "T1 a T2 c");
}

async fn followers_read_durable_entries(mut setup: FailoverFixture) {
    assert_eq!(describe(&*setup.other).await, "T1 a");
    let _ = setup.append_without_standby().await;
    assert!(setup.other.read(Slot(2), 1 << 20).await.is_err(), "the entry may still be lost");
    setup.primary.is_failover_due.store(true, Ordering::Relaxed);
    assert!(setup.other.read(Slot(2), 1 << 20).await.unwrap().is_empty());
}

async fn unreplicated_marker_deletes_nothing(mut setup: FailoverFixture) {
    let checkpoint = setup.owner.checkpoint(&*setup.journal, "c").await;
    setup.primary.is_standby_down.store(true, Ordering::Relaxed);
    // The second trim finds the unreplicated marker that the first one wrote.
    for _ in 0..2 {
        assert!(setup.journal.trim(head(&checkpoint, "c")).await.is_err());
    }
    assert!(setup.primary.get(Name::Entry(key(1, 1))).await.unwrap().is_some());
    setup.primary.is_standby_down.store(false, Ordering::Relaxed);
    setup.journal.trim(head(&checkpoint, "c")).await.unwrap();
    setup.primary.fail_over().await;
    assert_eq!(setup.stored().await, "@2 [c]");
}
