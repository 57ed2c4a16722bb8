//! AppendEntries on a follower. Requests enter Raft's queue in the order of their connection, and none waits for the sync of the one
//! before it.

use std::{
    future::{Future, ready},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use klamm_peer::Response;
use openraft::{
    raft::{AppendEntriesRequest, AppendEntriesResponse},
    type_config::TypeConfigExt as _,
};
use tokio::{runtime::Handle, task::coop::unconstrained};

use crate::{error::ReplicaError, group::Group, types::Types, wire};

impl Group {
    /// Puts a request into Raft's queue before it returns, unless that is full.
    pub(crate) fn submit(self: Arc<Self>, request: AppendEntriesRequest<Types>) -> Response {
        let mut response: Response =
            Box::pin(async move { self.append(request).await.map_err(|error| error.to_string()) });
        // The first poll enqueues. The task's cooperative budget must not put it off.
        let early = unconstrained(&mut response).now_or_never();
        match early {
            Some(result) => Box::pin(ready(result)),
            None => Box::pin(FinishOnDrop(Some(response))),
        }
    }

    /// Responds once the entries are durable.
    pub(crate) async fn append(&self, request: AppendEntriesRequest<Types>) -> Result<Bytes, ReplicaError> {
        let came = Types::now();
        let response = self.raft.append_entries(request).await.map_err(ReplicaError::raft)?;
        if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
            let mut heard = self.leader_heard.lock();
            *heard = Some(heard.map_or(came, |heard| heard.max(came)));
        }
        Ok(wire::bytes(|out| wire::write_appended(out, &response)))
    }
}

/// A call of Raft that gets a task of its own if it is dropped. One that is dropped while it waits for a Raft that stops leaves
/// `openraft` in a state in which the next such call panics.
struct FinishOnDrop(Option<Response>);

impl Future for FinishOnDrop {
    type Output = Result<Bytes, String>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut response = self.0.take().expect("it is not polled after its end");
        let polled = response.as_mut().poll(context);
        if polled.is_pending() {
            self.0 = Some(response);
        }
        polled
    }
}

impl Drop for FinishOnDrop {
    fn drop(&mut self) {
        if let (Some(response), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn(response);
        }
    }
}

#[tokio::test]
async fn a_dropped_call_is_finished() {
    let (sender, finished) = tokio::sync::oneshot::channel();
    let response: Response =
        Box::pin(
            async move { sender.send(()).map(|()| Bytes::new()).map_err(|()| "nobody waits".to_owned()) },
        );
    drop(FinishOnDrop(Some(response)));
    assert_eq!(finished.await, Ok(()));
}
