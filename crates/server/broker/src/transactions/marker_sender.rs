//! Completes transactions. Each shard that coordinates transactional ids has one task that watches its durable state. When a transaction
//! commits or aborts, the task notifies all participants, retrying until it succeeds, and then marks the transaction complete. It also
//! aborts transactions that time out, and expires unused transactional ids.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, future::join_all, stream::FuturesUnordered};
use klamm_env::{Backoff, Env};
use klamm_model::{Bug, Epoch, planted};
use klamm_partition::TransactionEnd;
use klamm_shard::{Image, Shard, ShardError, ShardState};
use klamm_transaction::{Command, Participants, Request, Stage, Transaction, TransactionalId};
use tokio::sync::Notify;

use super::deadlines::TransactionDeadlines;
use crate::{
    Coordinators, LocalShards,
    cluster::{calls::EndTransactionRequest, effects::EffectError},
    groups::coordinators::submit_transaction_command,
};

/// How often open transactions are checked for timeouts.
const TIMEOUT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often unused transactional ids are checked for expiry, unless their expiration time is shorter.
const ID_EXPIRY_CHECK_INTERVAL_MAX: Duration = Duration::from_secs(600);
/// The maximum number of transactions that one check aborts, and of ids that it expires.
const IDS_PER_CHECK_MAX: usize = 1000;
/// The delay before a participant that could not be notified is retried.
const BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(10), Duration::from_millis(500));

/// A warning is logged if a participant still could not be notified after this long.
const SLOW_WARNING_AFTER: Duration = Duration::from_secs(5);

struct MarkerSender {
    env: Env,
    shard: Shard<Coordinators>,
    local_shards: LocalShards,
    epoch: Epoch,
    /// Wakes the requests that wait for a transaction to complete.
    ended: Arc<Notify>,
}

/// Completes, times out and expires a shard's transactions until the shard stops.
pub(crate) async fn run(
    env: Env,
    shard: Shard<Coordinators>,
    image: Arc<Image<Coordinators>>,
    local_shards: LocalShards,
    ended: Arc<Notify>,
) {
    while let Ok(epoch) = shard.ready().await {
        let (env, shard, local_shards) = (env.clone(), shard.clone(), local_shards.clone());
        let marker_sender = MarkerSender { env, shard, local_shards, epoch, ended: Arc::clone(&ended) };
        marker_sender.serve(&image).await;
        // The shard reports that it is loading before it drops requests. Sleep, to avoid a busy loop meanwhile.
        tokio::time::sleep(BACKOFF.initial()).await;
    }
}

impl MarkerSender {
    async fn serve(&self, image: &Image<Coordinators>) {
        let mut changes = image.changes();
        let (mut finishing, mut in_flight) = (FuturesUnordered::new(), BTreeSet::new());
        let (mut expired_at, mut has_backlog) = (self.env.clock.monotonic(), false);
        let (mut next_check, mut checks) =
            (self.env.clock.monotonic() + TIMEOUT_CHECK_INTERVAL, FuturesUnordered::new());
        let (mut previous, mut completed, mut deadlines) =
            (Arc::<Coordinators>::default(), None, TransactionDeadlines::default());
        while self.shard.state() == ShardState::Serving(self.epoch) {
            drop(changes.borrow_and_see());
            let state = image.load();
            // An id that was just completed may already have its next transaction ending, which the diff between the states does not show.
            for id in state
                .transactions
                .newly_awaiting_markers(&previous.transactions)
                .chain(completed.take().as_ref())
            {
                if let Some(transaction) = state.transactions.get(id.as_str())
                    && transaction.stage.awaits_markers()
                    && in_flight.insert((id.clone(), transaction.number))
                {
                    finishing.push(self.complete_transaction(id.clone(), Arc::clone(transaction)));
                }
            }
            previous = Arc::clone(&state);
            let has_open = state.transactions.open().next().is_some();
            let now = self.env.clock.monotonic();
            let expires_at = expired_at
                + if has_backlog { TIMEOUT_CHECK_INTERVAL } else { self.id_expiry_check_interval() };
            // Compare with the clock, and do not rely on the sleep below: a busy shard changes so often that the sleep never completes.
            let (expires, is_check_due) = (now >= expires_at, has_open && now >= next_check);
            if checks.is_empty() && (expires || is_check_due) {
                next_check = now + TIMEOUT_CHECK_INTERVAL;
                if expires {
                    (expired_at, has_backlog) = (now, false);
                }
                let open = state.transactions.open().map(|(id, open)| (id, &**open));
                let overdue = deadlines.update_and_find_overdue(open, now, self.env.clock.steady_ms());
                checks.push(self.check_timeouts(Arc::clone(&state), overdue, expires));
            }
            let next = if has_open { next_check } else { expires_at };
            let wait = if checks.is_empty() { next.saturating_sub(now) } else { TIMEOUT_CHECK_INTERVAL };
            tokio::select! { biased;
                Some((finished, result)) = finishing.next(), if !finishing.is_empty() => {
                    in_flight.remove(&finished);
                    completed = Some(finished.0);
                    if result.is_err() {
                        return;
                    }
                }
                changed = changes.changed() => if changed.is_err() {
                    return;
                },
                Some(has_more) = checks.next(), if !checks.is_empty() => if has_more {
                    (expired_at, has_backlog) = (self.env.clock.monotonic(), true);
                },
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Returns `transactional.id.expiration.ms`, or `None` while the broker is starting.
    fn id_expiration_ms(&self) -> Option<i64> {
        self.local_shards.tunables().map(|tunables| tunables.transactional_id_expiration_ms)
    }

    fn id_expiry_check_interval(&self) -> Duration {
        let expiration = self.id_expiration_ms().map(|ms| Duration::from_millis(ms.unsigned_abs()));
        expiration
            .unwrap_or(ID_EXPIRY_CHECK_INTERVAL_MAX)
            .clamp(TIMEOUT_CHECK_INTERVAL, ID_EXPIRY_CHECK_INTERVAL_MAX)
    }

    async fn submit(&self, id: &TransactionalId, request: Request) -> Result<(), ShardError> {
        submit_transaction_command(&self.shard, Command { id: id.clone(), request }).await.map(drop)
    }

    /// Aborts the overdue transactions and, if `expires` is set, expires unused ids. Returns whether more ids may be due to expire.
    async fn check_timeouts(
        &self,
        state: Arc<Coordinators>,
        overdue: Vec<TransactionalId>,
        expires: bool,
    ) -> bool {
        self.abort_timed_out(&state, &overdue).await;
        expires && self.expire_unused_ids(&state).await
    }

    /// Aborts transactions that have timed out. The next check retries any abort that fails.
    async fn abort_timed_out(&self, state: &Coordinators, overdue: &[TransactionalId]) {
        let overdue = overdue.iter().filter_map(|id| Some((id, state.transactions.get(id.as_str())?)));
        let abort = |(id, open): (&TransactionalId, &Arc<Transaction>)| {
            tracing::warn!(transactional_id = %id, timeout_ms = open.timeout_ms, "a transaction took too long and is aborted");
            let (id, request) = (id.clone(), Request::TimeOut { number: open.number });
            async move { self.submit(&id, request).await }
        };
        // Abort concurrently, because each abort waits for the store.
        join_all(overdue.take(IDS_PER_CHECK_MAX).map(abort)).await;
    }

    async fn expire_unused_ids(&self, state: &Coordinators) -> bool {
        let Some(expiration_ms) = self.id_expiration_ms().filter(|_| self.env.clock.may_expire()) else {
            return false;
        };
        let unchanged_since_ms = self.env.clock.steady_ms().saturating_sub(expiration_ms);
        let old = state
            .transactions
            .iter()
            .filter(|(_, known)| known.changed_ms < unchanged_since_ms && known.stage != Stage::Ongoing);
        let expire_id = |(id, _): (&TransactionalId, &Arc<Transaction>)| {
            let id = id.clone();
            async move { self.submit(&id, Request::Expire { unchanged_since_ms }).await }
        };
        join_all(old.take(IDS_PER_CHECK_MAX).map(expire_id)).await.len() == IDS_PER_CHECK_MAX
    }

    /// Notifies all participants of a transaction, retrying until that succeeds, and then marks the transaction complete.
    async fn complete_transaction(
        &self,
        id: TransactionalId,
        transaction: Arc<Transaction>,
    ) -> ((TransactionalId, u64), Result<(), ShardError>) {
        let ending = TransactionEnd {
            producer_id: transaction.marker.id,
            producer_epoch: transaction.marker.epoch,
            number: Some(transaction.number),
            commit: transaction.stage == Stage::PrepareCommit,
            coordinator_epoch: self.epoch.leader_epoch(),
        };
        let mut remaining = transaction.participants.clone();
        if planted(Bug::LoseMarker) && remaining.partitions.len() > 1 {
            remaining.partitions.pop_last();
        }
        let (mut failures, started, mut is_logged) = (0u32, self.env.clock.monotonic(), false);
        while let Err(error) = self.notify_participants(ending, &mut remaining).await {
            if !is_logged && self.env.clock.monotonic() - started > SLOW_WARNING_AFTER {
                is_logged = true;
                let (partitions, groups) = (remaining.partitions.len(), remaining.groups.len());
                tracing::warn!(transactional_id = %id, partitions, groups, %error,
                    "a transaction has ended, and not all that take part could be told yet; trying again");
            }
            failures = failures.saturating_add(1);
            tokio::time::sleep(BACKOFF.delay(failures)).await;
        }
        let result = {
            let mut close = pin!(self.submit(&id, Request::Complete { number: transaction.number }));
            // The first poll queues the command, so any request that is woken below is ordered after it.
            let done = poll_fn(|context| Poll::Ready(close.as_mut().poll(context))).await;
            self.ended.notify_waiters();
            match done {
                Poll::Ready(result) => result,
                Poll::Pending => close.await,
            }
        };
        ((id, transaction.number), result)
    }

    /// Notifies the remaining participants, and removes from `remaining` those that were notified or have been deleted. If any notification
    /// fails, returns one of the errors.
    async fn notify_participants(
        &self,
        ending: TransactionEnd,
        remaining: &mut Participants,
    ) -> Result<(), EffectError> {
        let image = self.local_shards.image.load();
        remaining.partitions.retain(|partition| image.partition(*partition).is_some());
        let mut by_shard = BTreeMap::new();
        for partition in &remaining.partitions {
            let shard = image.partition(*partition).expect("others were left out").shard;
            let endings = by_shard.entry(shard).or_insert_with(|| EndTransactionRequest::new(shard, ending));
            endings.partitions.push(*partition);
        }
        for group in &remaining.groups {
            if let Some(shard) = self.local_shards.shard_of_group(group) {
                let endings =
                    by_shard.entry(shard).or_insert_with(|| EndTransactionRequest::new(shard, ending));
                endings.groups.push(Arc::clone(group));
            }
        }
        let all = by_shard.values().map(|endings| {
            self.local_shards.end_transaction(&image, endings).map(move |outcome| (endings, outcome))
        });
        let mut result = Ok(());
        for (endings, outcome) in join_all(all).await {
            match outcome {
                Ok(()) => {
                    remaining.partitions.retain(|partition| !endings.partitions.contains(partition));
                    remaining.groups.retain(|group| !endings.groups.contains(group));
                }
                Err(error) => result = Err(error),
            }
        }
        result
    }
}
