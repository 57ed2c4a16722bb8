//! Tests of the pipeline with a mock follower whose responses the test controls.

use std::{future::pending, time::Duration};

use async_trait::async_trait;
use futures_util::{FutureExt as _, StreamExt as _, stream::poll_fn};
use openraft::{EntryPayload, base::BoxStream, errors::RPCError, raft::AppendError};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::{
    AppendResult, Call, Request, Response, Transport, UNREAD_COMMIT_DELAY, WINDOW_BYTES_MAX,
    WINDOW_REQUESTS_MAX, replicate,
};
use crate::{
    command::{Command, ValueName},
    types::{Entry, LogId, Types, Vote},
    wire::AppendResponse,
};

const DELAY: Duration = Duration::from_millis(5);

#[derive(Default)]
struct Follower {
    reorders: bool,
    serves_reads: bool,
    /// If true, the leader's log has no entries beyond those already sent.
    is_log_sent: bool,
    calls: Mutex<Vec<Option<oneshot::Sender<AppendResponse>>>>,
}

struct MockCall(bool, oneshot::Receiver<AppendResponse>);

#[async_trait]
impl Call for MockCall {
    fn is_ordered(&self) -> bool {
        self.0
    }

    async fn response(&mut self) -> Response {
        Ok((&mut self.1).await.expect("the follower lives"))
    }
}

#[async_trait]
impl Transport for Follower {
    async fn send(&self, _: &Request, _: Duration) -> Result<Box<dyn Call>, RPCError<Types>> {
        let (sender, response) = oneshot::channel();
        self.calls.lock().push(Some(sender));
        let call: Box<dyn Call> = Box::new(MockCall(!self.reorders, response));
        Ok(call)
    }

    async fn wait_for_entry_after(&self, _: Option<LogId>) {
        if self.is_log_sent {
            pending::<()>().await;
        }
    }

    fn has_remote_readers(&self) -> bool {
        self.serves_reads
    }
}

impl Follower {
    /// Starts a pipeline with `requests`. It waits for more requests as long as the returned sender lives.
    fn stream(
        &self,
        requests: Vec<Request>,
    ) -> (mpsc::UnboundedSender<Request>, BoxStream<'_, AppendResult>) {
        let (sender, mut input) = mpsc::unbounded_channel();
        for request in requests {
            assert!(sender.send(request).is_ok());
        }
        (sender, replicate(self, poll_fn(move |context| input.poll_recv(context)), DELAY))
    }

    fn received(&self) -> usize {
        self.calls.lock().len()
    }

    fn respond(&self, call: usize, response: AppendResponse) {
        assert!(self.calls.lock()[call].take().expect("it is pending").send(response).is_ok());
    }
}

fn log_id(index: u64) -> Option<LogId> {
    Some(LogId::new_term_index(1, index))
}

/// Builds a request without entries, which commits up to the index `prev`.
fn commit(prev: u64) -> Request {
    Request {
        vote: Vote::new_committed(1, 1),
        prev_log_id: log_id(prev),
        entries: Vec::new(),
        leader_commit: log_id(prev),
    }
}

/// Builds a request with one entry, whose value has `bytes` bytes.
fn append(index: u64, bytes: usize) -> Request {
    let put = Command::Put { name: ValueName::Blob("a".into()), value: vec![vec![0; bytes].into()] };
    let entry = Entry { log_id: LogId::new_term_index(1, index), payload: EntryPayload::Normal(put) };
    Request { entries: vec![entry], ..commit(index - 1) }
}

fn is_waiting(stream: &mut BoxStream<'_, AppendResult>) -> bool {
    stream.next().now_or_never().is_none()
}

async fn acknowledged(stream: &mut BoxStream<'_, AppendResult>) -> Option<LogId> {
    let Some(Ok(Ok(last))) = stream.next().await else { panic!("it is no acknowledgement") };
    last
}

#[tokio::test(start_paused = true)]
async fn the_window_is_bounded() {
    for (reorders, bytes, window) in
        [(false, 1, WINDOW_REQUESTS_MAX), (false, WINDOW_BYTES_MAX / 2, 2), (true, 1, 1)]
    {
        let follower = Follower { reorders, ..Follower::default() };
        let (_input, mut stream) = follower.stream((1..7).map(|index| append(index, bytes)).collect());
        assert!(is_waiting(&mut stream));
        assert_eq!(follower.received(), window);
        follower.respond(0, AppendResponse::Success);
        assert_eq!(acknowledged(&mut stream).await, log_id(1));
        assert!(is_waiting(&mut stream));
        assert_eq!(follower.received(), window + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn empty_requests_do_not_replace_each_other_forever() {
    let follower = Follower { is_log_sent: true, ..Follower::default() };
    let (_input, mut stream) = follower.stream(vec![commit(1); 100]);
    assert!(is_waiting(&mut stream));
    assert_eq!(follower.received(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_overtaking_request_reports_no_conflict() {
    let follower = Follower::default();
    let (_input, mut stream) = follower.stream(vec![append(1, 1), append(2, 1)]);
    assert!(is_waiting(&mut stream));
    follower.respond(1, AppendResponse::Conflict);
    assert!(is_waiting(&mut stream), "results are in order");
    follower.respond(0, AppendResponse::Success);
    assert_eq!(acknowledged(&mut stream).await, log_id(1));
    assert!(matches!(stream.next().await, Some(Err(RPCError::Network(_)))));
    assert!(stream.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn the_first_request_reports_its_conflict() {
    let follower = Follower::default();
    let (_input, mut stream) = follower.stream(vec![append(5, 1), append(6, 1)]);
    assert!(is_waiting(&mut stream));
    follower.respond(0, AppendResponse::Conflict);
    let Some(Ok(Err(AppendError::Conflict { log_id: at, .. }))) = stream.next().await else {
        panic!("no conflict")
    };
    assert_eq!(Some(at), log_id(4));
    assert!(stream.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn commit_index_piggybacks_on_the_next_entries() {
    for (serves_reads, delay) in [(true, DELAY), (false, UNREAD_COMMIT_DELAY)] {
        let follower = Follower { is_log_sent: true, serves_reads, ..Follower::default() };
        let (_input, mut stream) = follower.stream(vec![commit(1), commit(1), append(2, 1), commit(2)]);
        assert!(is_waiting(&mut stream));
        assert_eq!(follower.received(), 1);
        follower.respond(0, AppendResponse::Success);
        assert_eq!(acknowledged(&mut stream).await, log_id(2));
        assert!(is_waiting(&mut stream));
        tokio::time::sleep(delay / 2).await;
        assert!(is_waiting(&mut stream));
        assert_eq!(follower.received(), 1, "the last one waits for entries");
        tokio::time::sleep(delay).await;
        assert!(is_waiting(&mut stream));
        assert_eq!(follower.received(), 2, "and is sent without them");
    }
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_is_not_delayed() {
    let follower = Follower::default();
    let (input, mut stream) = follower.stream(vec![commit(1)]);
    drop(input);
    assert!(is_waiting(&mut stream));
    follower.respond(0, AppendResponse::Success);
    assert_eq!(acknowledged(&mut stream).await, log_id(1));
    assert!(stream.next().await.is_none());
}
