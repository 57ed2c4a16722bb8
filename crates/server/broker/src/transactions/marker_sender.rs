//! Brings transactions to their end. One task for each shard that coordinates transactional ids looks at the durable state: it tells all
//! participants of a transaction that was committed or aborted, as often as it takes, and then closes it. It also aborts what takes too
//! long, and forgets ids that nobody uses.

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

use super::deadlines::Deadlines;
use crate::{
    LocalShards,
    cluster::{calls::EndTransactionRequest, effects::EffectError},
    groups::coordinators::{Coordinators, ask_transactions},
};

/// How often transactions are looked at that may have taken too long.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How often unused ids are looked for, unless they expire sooner.
const EXPIRE_EVERY: Duration = Duration::from_secs(600);
/// So many are aborted or forgotten with one look.
const AT_ONCE_MAX: usize = 1000;
/// The delay before a participant that could not be notified is retried.
const BACKOFF: Backoff = Backoff::exponential(Duration::from_millis(10), Duration::from_millis(500));

/// After this time the log says that somebody can't be told.
const SLOW: Duration = Duration::from_secs(5);

struct MarkerSender {
    env: Env,
    shard: Shard<Coordinators>,
    local_shards: LocalShards,
    epoch: Epoch,
    /// Tells those who wait for the end of a transaction.
    ended: Arc<Notify>,
}

/// Serves a shard's transactions until the shard has stopped.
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
        // The shard says that it is loading before it drops requests; do not spin meanwhile.
        tokio::time::sleep(BACKOFF.initial()).await;
    }
}

impl MarkerSender {
    async fn serve(&self, image: &Image<Coordinators>) {
        let mut changes = image.changes();
        let (mut told, mut on_their_way) = (FuturesUnordered::new(), BTreeSet::new());
        let (mut expired_at, mut has_backlog) = (self.env.clock.monotonic(), false);
        let (mut look_at, mut looks) = (self.env.clock.monotonic() + LOOK_EVERY, FuturesUnordered::new());
        let (mut seen, mut closed, mut deadlines) =
            (Arc::<Coordinators>::default(), None, Deadlines::default());
        while self.shard.state() == ShardState::Serving(self.epoch) {
            drop(changes.borrow_and_see());
            let state = image.load();
            // The next transaction of an id that was just closed may be ending already, which the difference does not show.
            for id in state.transactions.newly_ending(&seen.transactions).chain(closed.take().as_ref()) {
                if let Some(transaction) = state.transactions.get(id.as_str())
                    && transaction.stage.is_ending()
                    && on_their_way.insert((id.clone(), transaction.number))
                {
                    told.push(self.finish(id.clone(), Arc::clone(transaction)));
                }
            }
            seen = Arc::clone(&state);
            let has_open = state.transactions.open().next().is_some();
            let now = self.env.clock.monotonic();
            let expires_at = expired_at + if has_backlog { LOOK_EVERY } else { self.expire_every() };
            // By the clock, and not after a rest: a busy shard changes all the time.
            let (expires, is_late) = (now >= expires_at, has_open && now >= look_at);
            if looks.is_empty() && (expires || is_late) {
                look_at = now + LOOK_EVERY;
                if expires {
                    (expired_at, has_backlog) = (now, false);
                }
                let open = state.transactions.open().map(|(id, open)| (id, &**open));
                let late = deadlines.overdue(open, now, self.env.clock.steady_ms());
                looks.push(self.look(Arc::clone(&state), late, expires));
            }
            let next = if has_open { look_at } else { expires_at };
            let wait = if looks.is_empty() { next.saturating_sub(now) } else { LOOK_EVERY };
            tokio::select! { biased;
                Some((finished, result)) = told.next(), if !told.is_empty() => {
                    on_their_way.remove(&finished);
                    closed = Some(finished.0);
                    if result.is_err() {
                        return;
                    }
                }
                changed = changes.changed() => if changed.is_err() {
                    return;
                },
                Some(has_more) = looks.next(), if !looks.is_empty() => if has_more {
                    (expired_at, has_backlog) = (self.env.clock.monotonic(), true);
                },
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// `transactional.id.expiration.ms`; None while the broker starts.
    fn kept_ms(&self) -> Option<i64> {
        self.local_shards.tunables().map(|tunables| tunables.transactional_id_expiration_ms)
    }

    fn expire_every(&self) -> Duration {
        let kept = self.kept_ms().map(|ms| Duration::from_millis(ms.unsigned_abs()));
        kept.unwrap_or(EXPIRE_EVERY).clamp(LOOK_EVERY, EXPIRE_EVERY)
    }

    async fn ask(&self, id: &TransactionalId, request: Request) -> Result<(), ShardError> {
        ask_transactions(&self.shard, Command { id: id.clone(), request }).await.map(drop)
    }

    /// Aborts what takes too long, and forgets unused ids. Whether there may be more of these.
    async fn look(&self, state: Arc<Coordinators>, late: Vec<TransactionalId>, expires: bool) -> bool {
        self.time_out(&state, &late).await;
        expires && self.expire(&state).await
    }

    /// Aborts transactions that take too long. What fails is tried again with the next look.
    async fn time_out(&self, state: &Coordinators, late: &[TransactionalId]) {
        let late = late.iter().filter_map(|id| Some((id, state.transactions.get(id.as_str())?)));
        let abort = |(id, open): (&TransactionalId, &Arc<Transaction>)| {
            tracing::warn!(transactional_id = %id, timeout_ms = open.timeout_ms, "a transaction took too long and is aborted");
            let (id, request) = (id.clone(), Request::TimeOut { number: open.number });
            async move { self.ask(&id, request).await }
        };
        // All at once: each waits for the store.
        join_all(late.take(AT_ONCE_MAX).map(abort)).await;
    }

    async fn expire(&self, state: &Coordinators) -> bool {
        let Some(kept_ms) = self.kept_ms().filter(|_| self.env.clock.may_expire()) else { return false };
        let unchanged_since_ms = self.env.clock.steady_ms().saturating_sub(kept_ms);
        let old = state
            .transactions
            .iter()
            .filter(|(_, known)| known.changed_ms < unchanged_since_ms && known.stage != Stage::Ongoing);
        let forget = |(id, _): (&TransactionalId, &Arc<Transaction>)| {
            let id = id.clone();
            async move { self.ask(&id, Request::Expire { unchanged_since_ms }).await }
        };
        join_all(old.take(AT_ONCE_MAX).map(forget)).await.len() == AT_ONCE_MAX
    }

    /// Tells all participants of a transaction, and closes it.
    async fn finish(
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
        let mut left = transaction.participants.clone();
        if planted(Bug::LoseMarker) && left.partitions.len() > 1 {
            left.partitions.pop_last();
        }
        let (mut failures, began, mut is_logged) = (0u32, self.env.clock.monotonic(), false);
        while let Err(error) = self.tell(ending, &mut left).await {
            if !is_logged && self.env.clock.monotonic() - began > SLOW {
                is_logged = true;
                let (partitions, groups) = (left.partitions.len(), left.groups.len());
                tracing::warn!(transactional_id = %id, partitions, groups, %error,
                    "a transaction has ended, and not all that take part could be told yet; trying again");
            }
            failures = failures.saturating_add(1);
            tokio::time::sleep(BACKOFF.delay(failures)).await;
        }
        let result = {
            let mut close = pin!(self.ask(&id, Request::Complete { number: transaction.number }));
            // The first poll queues the command: whoever asks from now on is behind it.
            let done = poll_fn(|context| Poll::Ready(close.as_mut().poll(context))).await;
            self.ended.notify_waiters();
            match done {
                Poll::Ready(result) => result,
                Poll::Pending => close.await,
            }
        };
        ((id, transaction.number), result)
    }

    /// Tells those who are left. Those who know are left no more, and those that were deleted. The error is one of those of the others.
    async fn tell(&self, ending: TransactionEnd, left: &mut Participants) -> Result<(), EffectError> {
        let image = self.local_shards.image.load();
        left.partitions.retain(|partition| image.partition(*partition).is_some());
        let mut by_shard = BTreeMap::new();
        for partition in &left.partitions {
            let shard = image.partition(*partition).expect("others were left out").shard;
            let endings = by_shard.entry(shard).or_insert_with(|| EndTransactionRequest::new(shard, ending));
            endings.partitions.push(*partition);
        }
        for group in &left.groups {
            if let Some(shard) = self.local_shards.shard_of_group(group) {
                let endings = by_shard.entry(shard).or_insert_with(|| EndTransactionRequest::new(shard, ending));
                endings.groups.push(Arc::clone(group));
            }
        }
        let all =
            by_shard.values().map(|endings| self.local_shards.end(&image, endings).map(move |told| (endings, told)));
        let mut result = Ok(());
        for (endings, told) in join_all(all).await {
            match told {
                Ok(()) => {
                    left.partitions.retain(|partition| !endings.partitions.contains(partition));
                    left.groups.retain(|group| !endings.groups.contains(group));
                }
                Err(error) => result = Err(error),
            }
        }
        result
    }
}
