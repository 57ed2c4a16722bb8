//! The gate of one shard, or of one writer of staged bytes.

use std::sync::Arc;

use futures_util::{FutureExt as _, future::BoxFuture};
use klamm_model::ShardId;
use klamm_store::{
    Admission, Bundled, Key, LARGE_PUT_BYTES, Staged, StagedLocation, StagingWriter, StorageError, Value,
    WriteGate, value_bytes,
};
use tokio::sync::Notify;

use crate::state::{ClosedLog, GateState, Phase, Shared, State};

pub(crate) struct Gate {
    shared: Arc<Shared>,
    id: u64,
    /// None for a writer of staged bytes.
    shard: Option<ShardId>,
    changed: Arc<Notify>,
}

impl Gate {
    pub(crate) fn new(shared: Arc<Shared>, shard: Option<ShardId>) -> Self {
        let (mut state, changed) = (shared.state.lock(), Arc::<Notify>::default());
        state.last_gate += 1;
        let id = state.last_gate;
        state
            .gates
            .insert(id, GateState { phase: Phase::Idle, pending_bytes: 0, changed: Arc::clone(&changed) });
        drop(state);
        Self { shared, id, shard, changed }
    }

    fn state_in<'a>(&self, state: &'a mut State) -> &'a mut GateState {
        state.gates.get_mut(&self.id).expect("a gate is registered until it is dropped")
    }

    pub(crate) fn is_writing(&self, state: &mut State) -> bool {
        self.state_in(state).phase == Phase::Writing
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.end();
        self.shared.state.lock().gates.remove(&self.id);
    }
}

impl WriteGate for Gate {
    fn request(&self, bytes: usize) -> Admission {
        let mut state = self.shared.state.lock();
        let is_unlimited = self.shard.is_some() && !state.has_budget();
        if is_unlimited || bytes >= LARGE_PUT_BYTES {
            drop(state);
            self.end();
            return if is_unlimited { Admission::Unlimited } else { Admission::Granted };
        }
        let gate = self.state_in(&mut state);
        gate.pending_bytes = bytes;
        if matches!(gate.phase, Phase::Granted | Phase::Writing) {
            return Admission::Granted;
        }
        let is_new = std::mem::replace(&mut gate.phase, Phase::Waiting) == Phase::Idle;
        if is_new || state.pending_bytes() >= LARGE_PUT_BYTES {
            self.shared.wake_writer.notify_one();
        }
        Admission::Waiting
    }

    fn begin(&self) -> bool {
        let mut state = self.shared.state.lock();
        let gate = self.state_in(&mut state);
        if gate.phase == Phase::Granted {
            gate.phase = Phase::Writing;
        }
        gate.phase != Phase::Waiting
    }

    fn end(&self) {
        let mut state = self.shared.state.lock();
        let gate = self.state_in(&mut state);
        if matches!(gate.phase, Phase::Granted | Phase::Writing) {
            self.shared.wake_writer.notify_one();
        }
        (gate.phase, gate.pending_bytes) = (Phase::Idle, 0);
    }

    fn release(&self) {
        let mut state = self.shared.state.lock();
        state.log.is_released = state.is_started;
        self.shared.wake_writer.notify_one();
    }

    fn changed(&self) -> BoxFuture<'_, ()> {
        self.changed.notified().boxed()
    }

    fn bundled_from(&self, key: Key) -> Bundled {
        let (Some(shard), state) = (self.shard, self.shared.state.lock()) else { return Bundled::No };
        if state.closed_keys.get(&shard) >= Some(&key) {
            Bundled::InClosedLog
        } else if state.log.last_keys.get(&shard) >= Some(&key) {
            Bundled::InOpenLog
        } else {
            Bundled::No
        }
    }
}

impl StagingWriter for Gate {
    fn stage(&self, value: Value) -> BoxFuture<'static, Result<Staged, StorageError>> {
        let (shared, mut state) = (Arc::clone(&self.shared), self.shared.state.lock());
        let bundled = if self.is_writing(&mut state) { state.enqueue(None, &value) } else { None };
        Box::pin(async move {
            if let Some(bundled) = bundled
                && let Ok(staged) = bundled.await
            {
                return Ok(staged);
            }
            stage_alone(&shared, value).await
        })
    }
}

/// Puts staged bytes as a blob of their own. It is registered for deletion first, so a canceled put leaves nothing behind.
async fn stage_alone(shared: &Shared, value: Value) -> Result<Staged, StorageError> {
    let (name, pin) = {
        let mut state = shared.state.lock();
        let id = state.new_log_id();
        let log = ClosedLog { names: vec![id.staged_name()], ..ClosedLog::default() };
        (id.staged_name(), Arc::clone(&state.closed.entry(id).or_insert(log).pin))
    };
    shared.wake_cleanup.notify_one();
    let range = 0..value_bytes(&value) as u64;
    shared.blobs.put(&name, value).await.inspect_err(|_| shared.put_failed.notify_one())?;
    Ok(Staged { location: StagedLocation { name, range }, pin })
}
