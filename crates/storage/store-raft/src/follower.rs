//! AppendEntries on a follower. Requests enter Raft's queue in the order in which their connection delivered them, and none waits for the
//! previous one's sync. This is step 6 of the [append path](crate::append).

use std::{
    future::{Future, ready},
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use klamm_machine::Corrupt;
use klamm_peer::{Call as _, Refusal, Response};
use openraft::{async_runtime::WatchReceiver as _, raft::AppendEntriesRequest};
use tokio::{runtime::Handle, task::coop::unconstrained};

use crate::{
    error::ReplicaError,
    group::Group,
    invariants::{are_consecutive, contradicts_committed},
    rpc::AppendEntries,
    timing::HEARTBEAT_MS,
    types::{LogId, Types},
    wire::AppendResponse,
};

impl Group {
    /// Puts a request into Raft's queue before returning, unless the queue is full. Returns the future of the response.
    pub(crate) fn submit(self: Arc<Self>, request: AppendEntriesRequest<Types>) -> Response {
        let mut response: Response = Box::pin(async move {
            let response = self.append(request).await.map_err(Refusal::from)?;
            Ok(AppendEntries::encode_response(&response))
        });
        // The first poll enqueues the request. Tokio's cooperative budget must not defer it.
        let first_poll = unconstrained(&mut response).now_or_never();
        match first_poll {
            Some(result) => Box::pin(ready(result)),
            None => Box::pin(SpawnOnDrop(Some(response))),
        }
    }

    /// Hands a request to Raft, which checks it against the log and appends its entries. Returns once they are durable.
    pub(crate) async fn append(
        &self,
        request: AppendEntriesRequest<Types>,
    ) -> Result<AppendResponse, ReplicaError> {
        let ids = || request.entries.iter().map(|entry| entry.log_id);
        if !are_consecutive(request.prev_log_id, ids()) {
            return Err(Corrupt::Malformed("entries that are not consecutive").into());
        }
        self.check_not_given_up(request.vote)?;
        // A leader of an earlier term is let through, so that it learns of its replacement.
        if self.is_barred(request.vote.leader_id.voted_for)
            && request.vote.leader_id.term >= self.raft.metrics().borrow_watched().current_term
        {
            // The leader would retry at once.
            tokio::time::sleep(Duration::from_millis(HEARTBEAT_MS)).await;
            return Err(ReplicaError::Barred);
        }
        self.check_leader_log(request.prev_log_id.into_iter().chain(ids()))?;
        Ok(self.raft.append_entries(request).await.map_err(ReplicaError::raft)?.into())
    }

    /// Fails the replica if one of these entries of a leader's log replaces an applied one. `openraft` does not compare committed entries.
    pub(crate) fn check_leader_log(&self, ids: impl IntoIterator<Item = LogId>) -> Result<(), ReplicaError> {
        let Some(applied) = self.machine.applied.lock().last else { return Ok(()) };
        if ids.into_iter().any(|id| contradicts_committed(id, applied)) {
            self.has_diverged.store(true, Ordering::Relaxed);
            return Err(ReplicaError::Diverged);
        }
        Ok(())
    }
}

/// A Raft call that is spawned as its own task if it is dropped, so that it still completes. If a call is dropped while it waits for a
/// stopping Raft instance, the next such call panics in `openraft`.
struct SpawnOnDrop(Option<Response>);

impl Future for SpawnOnDrop {
    type Output = Result<Bytes, Refusal>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut response = self.0.take().expect("it is not polled after its end");
        let polled = response.as_mut().poll(context);
        if polled.is_pending() {
            self.0 = Some(response);
        }
        polled
    }
}

impl Drop for SpawnOnDrop {
    fn drop(&mut self) {
        if let (Some(response), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn(response);
        }
    }
}

#[tokio::test]
async fn dropped_call_still_completes() {
    let (sender, finished) = tokio::sync::oneshot::channel();
    let response: Response =
        Box::pin(
            async move { sender.send(()).map(|()| Bytes::new()).map_err(|()| Refusal::new("nobody waits")) },
        );
    drop(SpawnOnDrop(Some(response)));
    assert_eq!(finished.await, Ok(()));
}
