//! Pipelined AppendEntries from a leader to one follower (`docs/adr/0028`). This is step 5 of the [append path](crate::append).
//!
//! Invariants:
//! - The window of requests in flight is bounded, and holds one request for a peer that may reorder them.
//! - Only a request that was sent into an empty window reports a conflict. Another one may have overtaken its predecessor, and
//!   `openraft` would take its conflict for the loss of acknowledged entries.

#[cfg(test)]
mod tests;

use std::{collections::VecDeque, pin::pin, time::Duration};

use async_trait::async_trait;
use futures_util::{
    Stream, StreamExt as _,
    stream::{Fuse, unfold},
};
use openraft::{
    base::BoxStream,
    errors::{NetworkError, RPCError},
    raft::{AppendEntriesRequest, AppendError},
};
use tokio::time::sleep;

use crate::{
    timing::APPEND_ENTRIES_TIMEOUT,
    types::{LogId, Types, value_bytes_of},
    wire::AppendResponse,
};

/// The most requests in flight. Entries that arrive while the window is full share the next request, and the follower's next write.
const WINDOW_REQUESTS_MAX: usize = 4;
/// No further request is sent while this many bytes are in flight.
const WINDOW_BYTES_MAX: usize = 8 << 20;
/// The most times that a request without entries is replaced by a later one. `openraft` may offer such requests endlessly, and retains each
/// until there is a response.
const EMPTY_REQUEST_REPLACEMENTS_MAX: usize = 64;
/// How long a new commit index waits for entries if no replica serves reads. Sent alone, it costs almost as much as an entry.
const UNREAD_COMMIT_DELAY: Duration = Duration::from_millis(100);

type Request = AppendEntriesRequest<Types>;
type Response = Result<AppendResponse, RPCError<Types>>;
/// The result of a request, as it is reported to `openraft`.
pub(crate) type AppendResult = Result<openraft::raft::AppendResult<Types>, RPCError<Types>>;

/// The pipeline's access to the leader's log and to the connection to the follower.
#[async_trait]
pub(crate) trait Transport: Send + Sync {
    /// Queues a request behind the earlier ones.
    async fn send(&self, request: &Request, time_limit: Duration) -> Result<Box<dyn Call>, RPCError<Types>>;
    /// Waits until the leader's log has an entry after `last`.
    async fn wait_for_entry_after(&self, last: Option<LogId>);
    /// Returns whether other replicas may be waiting for the commit index, in order to serve reads.
    fn has_remote_readers(&self) -> bool;
}

/// A request in flight.
#[async_trait]
pub(crate) trait Call: Send {
    /// Returns whether the follower accepts further requests on this connection meanwhile, and processes them in order.
    fn is_ordered(&self) -> bool;
    /// Waits for the response. This is cancel safe.
    async fn response(&mut self) -> Response;
}

struct InFlightAppend {
    call: Box<dyn Call>,
    prev: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
    /// Whether another request was in flight when this one was sent.
    is_pipelined: bool,
}

enum PipelineEvent {
    /// The window has capacity for this request.
    Request(Request),
    /// The oldest request in flight has completed.
    Response(Response),
}

struct Pipeline<'a, S> {
    transport: &'a dyn Transport,
    input: Fuse<S>,
    commit_delay: Duration,
    window: VecDeque<InFlightAppend>,
    is_ended: bool,
}

/// Sends the requests of `input`, and yields their results in order, up to the first failure. A request without entries waits for a
/// later one that replaces it: up to `commit_delay` if other replicas serve reads, and otherwise up to [`UNREAD_COMMIT_DELAY`]. With a
/// `commit_delay` of zero, it never waits.
pub(crate) fn replicate<'a, S>(
    transport: &'a dyn Transport,
    input: S,
    commit_delay: Duration,
) -> BoxStream<'a, AppendResult>
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    let pipeline =
        Pipeline { transport, input: input.fuse(), commit_delay, window: VecDeque::new(), is_ended: false };
    Box::pin(unfold(pipeline, Pipeline::next_result))
}

impl<S: Stream<Item = Request> + Send + Unpin> Pipeline<'_, S> {
    /// Sends requests and receives responses until there is a result for `openraft`.
    async fn next_result(mut self) -> Option<(AppendResult, Self)> {
        while !self.is_ended {
            let event = self.next_event().await?;
            let result = match event {
                PipelineEvent::Request(request) => {
                    self.send(request).await.err().map(|error| self.fail(error))
                }
                PipelineEvent::Response(response) => Some(self.complete_oldest_request(response)),
            };
            if let Some(result) = result {
                return Some((result, self));
            }
        }
        None
    }

    /// Waits for the oldest response or, while the window is open, for a request. Returns None if the input has ended and the window is
    /// empty.
    async fn next_event(&mut self) -> Option<PipelineEvent> {
        let Some(last_sent) = self.window.back().map(|sent| sent.last) else {
            return self.next_request_for_empty_window().await.map(PipelineEvent::Request);
        };
        let (is_open, transport) = (self.has_window_capacity(), self.transport);
        let input = &mut self.input;
        // Only new entries are pipelined. A new commit index alone waits until the window is empty.
        let next_request = async move {
            transport.wait_for_entry_after(last_sent).await;
            input.next().await
        };
        let oldest = self.window.front_mut().expect("the window is not empty");
        tokio::select! { biased;
            response = oldest.call.response() => Some(PipelineEvent::Response(response)),
            Some(request) = next_request, if is_open => Some(PipelineEvent::Request(request)),
        }
    }

    /// Returns the next request for an empty window. A request without entries waits for a while to be replaced.
    async fn next_request_for_empty_window(&mut self) -> Option<Request> {
        let mut request = self.input.next().await?;
        if !request.entries.is_empty() || self.commit_delay.is_zero() {
            return Some(request);
        }
        let is_urgent = self.transport.has_remote_readers();
        let mut due = pin!(sleep(if is_urgent { self.commit_delay } else { UNREAD_COMMIT_DELAY }));
        for _ in 0..EMPTY_REQUEST_REPLACEMENTS_MAX {
            if !request.entries.is_empty() {
                break;
            }
            tokio::select! { biased;
                next = self.input.next() => match next {
                    Some(next) => request = next,
                    None => break,
                },
                () = &mut due => break,
            }
        }
        Some(request)
    }

    fn bytes_in_flight(&self) -> usize {
        self.window.iter().map(|sent| sent.bytes).sum()
    }

    fn has_window_capacity(&self) -> bool {
        self.window.len() < WINDOW_REQUESTS_MAX
            && self.bytes_in_flight() < WINDOW_BYTES_MAX
            && self.window.iter().all(|sent| sent.call.is_ordered())
    }

    async fn send(&mut self, request: Request) -> Result<(), RPCError<Types>> {
        // Allow one extra second for each MiB that is in flight ahead of this request.
        let time_limit = APPEND_ENTRIES_TIMEOUT + Duration::from_secs((self.bytes_in_flight() >> 20) as u64);
        let transport = self.transport;
        let call = transport.send(&request, time_limit).await?;
        let (prev, entries) = (request.prev_log_id, &request.entries);
        let last = entries.last().map(|entry| entry.log_id).or(prev);
        let (bytes, is_pipelined) = (entries.iter().map(value_bytes_of).sum(), !self.window.is_empty());
        self.window.push_back(InFlightAppend { call, prev, last, bytes, is_pipelined });
        Ok(())
    }

    /// Stops the pipeline after a request could not be sent.
    fn fail(&mut self, error: RPCError<Types>) -> AppendResult {
        self.is_ended = true;
        Err(error)
    }

    /// Removes the oldest request from the window, and returns its result.
    fn complete_oldest_request(&mut self, response: Response) -> AppendResult {
        let sent = self.window.pop_front().expect("it was in flight");
        self.is_ended = !matches!(response, Ok(AppendResponse::Success));
        match (response?, sent.prev) {
            (AppendResponse::Success, _) => Ok(Ok(sent.last)),
            (AppendResponse::HigherVote(vote), _) => Ok(Err(AppendError::HigherVote(vote))),
            (AppendResponse::Conflict, Some(log_id)) if !sent.is_pipelined => {
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            (AppendResponse::Conflict, _) => {
                Err(NetworkError::from_string("a request was out of order").into())
            }
        }
    }
}
