//! One outgoing connection to a peer, with its calls. The connection's task connects, sends requests and dispatches the responses.
//!
//! Contract: the first to take a call's body decides the call's fate. The task takes the body to send it, and the caller takes it to give
//! up, which guarantees that it is never sent.

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use klamm_env::{Backoff, Clock, Connection, Env, Jitter};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};

use crate::{
    Limits, Member, PeerAddress,
    error::ConnectionError,
    frame::{CallOutcome, RequestFrame, ResponseFrame, encode_request_head},
    handshake::{PROTOCOL_VERSIONS, client_handshake},
    member::ClusterId,
    phase,
    room::{CallLimiter, CallPermit},
    stream::{FrameReader, FrameWriter},
};

/// The minimum time between two checks for overdue responses, unless the second check falls on the shared phase.
const OVERDUE_CHECK_INTERVAL_MIN: Duration = Duration::from_millis(250);

/// A call's body, which is present until the task sends it or the caller gives up.
pub(crate) type UnsentBody = Arc<Mutex<Option<Vec<Bytes>>>>;

/// A call in the queue of the connection's task.
pub(crate) struct QueuedCall {
    pub(crate) kind: u16,
    pub(crate) body: UnsentBody,
    /// The monotonic time at which the caller gives up.
    pub(crate) due: Duration,
    pub(crate) responder: oneshot::Sender<CallOutcome>,
    pub(crate) permit: CallPermit,
}

/// The error that closed a connection, and the backoff before the next one.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionFailure {
    pub(crate) error: ConnectionError,
    /// The number of consecutive connections that delivered no response.
    pub(crate) failures: u32,
    /// The earliest monotonic time for the next connection attempt.
    pub(crate) reconnect_at: Duration,
}

/// The callers' handle to one connection and its task.
#[derive(Clone)]
pub(crate) struct PeerConnection {
    pub(crate) calls: mpsc::Sender<QueuedCall>,
    pub(crate) limiter: CallLimiter,
    /// Set once the handshake is complete.
    pub(crate) established: Arc<OnceLock<()>>,
    /// The cluster that this side was bound to when it opened the connection.
    pub(crate) cluster: Option<ClusterId>,
    failure: Arc<Mutex<Option<ConnectionFailure>>>,
}

impl PeerConnection {
    /// Spawns the connection's task. `failures` is the number of consecutive earlier connections that delivered no response.
    pub(crate) fn open(env: Env, me: Member, peer: PeerAddress, failures: u32) -> Self {
        let limiter = CallLimiter::new(&me.limits);
        let (sender, calls) = mpsc::channel(me.limits.calls_max);
        let (failure, established) = (Arc::default(), Arc::default());
        let connection = Self {
            calls: sender,
            cluster: me.cluster.id(),
            limiter: limiter.clone(),
            established: Arc::clone(&established),
            failure: Arc::clone(&failure),
        };
        let task = ConnectionTask { env, me, peer, limiter, established, calls, waiting: Mutex::default() };
        tokio::spawn(task.run(failure, failures));
        connection
    }

    /// Returns the failure that closed the connection, or `None` if the connection is open or was closed for being idle.
    pub(crate) fn failure(&self) -> Option<ConnectionFailure> {
        self.failure.lock().clone()
    }
}

/// A call that was sent and awaits its response.
struct SentCall {
    sent: Duration,
    due: Duration,
    responder: oneshot::Sender<CallOutcome>,
    _permit: CallPermit,
}

#[derive(Default)]
struct InFlightCalls {
    last_id: u64,
    sent: BTreeMap<u64, SentCall>,
    has_response: bool,
}

struct ConnectionTask {
    env: Env,
    me: Member,
    peer: PeerAddress,
    limiter: CallLimiter,
    established: Arc<OnceLock<()>>,
    calls: mpsc::Receiver<QueuedCall>,
    waiting: Mutex<InFlightCalls>,
}

impl ConnectionTask {
    async fn run(mut self, failure: Arc<Mutex<Option<ConnectionFailure>>>, failures: u32) {
        let Err(error) = self.serve().await else { return };
        tracing::debug!(peer = %self.peer, why = %error, "connection to a broker ended");
        let failures = if self.waiting.lock().has_response { 0 } else { failures + 1 };
        let reconnect_at = self.env.clock.monotonic() + reconnect_delay(failures, self.env.entropy.u64());
        // Store the error before the task drops the pending calls, because their callers then read it.
        *failure.lock() = Some(ConnectionFailure { error, failures, reconnect_at });
    }

    /// Connects, and then exchanges calls. Returns `Ok` when the connection has been idle for too long, or all handles have been dropped.
    async fn serve(&mut self) -> Result<(), ConnectionError> {
        let connect_max = self.me.limits.connect_max;
        let connection = timeout(connect_max, Box::pin(self.connect())).await;
        let connection = connection.map_err(|_| ConnectionError::ConnectTimeout(connect_max))??;
        self.established.get_or_init(|| ());
        let Limits { body_bytes_max, silence_max, idle_max, .. } = self.me.limits;
        let (read, write) = tokio::io::split(connection);
        let reader = FrameReader::new(read, body_bytes_max, Arc::clone(&self.env.clock));
        let writer = FrameWriter::new(write, silence_max);
        let (clock, waiting) = (&*self.env.clock, &self.waiting);
        tokio::select! { biased;
            error = dispatch_responses(reader, waiting, clock, silence_max) => Err(error),
            sent = send_queued_calls(writer, &mut self.calls, waiting, clock, &self.limiter, idle_max) => sent,
        }
    }

    async fn connect(&self) -> Result<Box<dyn Connection>, ConnectionError> {
        let mut connection = self.env.net.connect(&self.peer.address).await?;
        client_handshake(&mut *connection, &self.me, self.peer.id, &*self.env.entropy, PROTOCOL_VERSIONS)
            .await
            .map_err(ConnectionError::Handshake)?;
        Ok(connection)
    }
}

/// Returns the delay before reconnecting, after `failures` consecutive connections that delivered no response.
fn reconnect_delay(failures: u32, random: u64) -> Duration {
    Backoff::BROKER.jittered(failures, Jitter::UpperHalf, random)
}

/// Sends queued calls, until the connection has been idle for `idle_max` or all handles have been dropped.
async fn send_queued_calls(
    mut writer: FrameWriter,
    calls: &mut mpsc::Receiver<QueuedCall>,
    waiting: &Mutex<InFlightCalls>,
    clock: &dyn Clock,
    limiter: &CallLimiter,
    idle_max: Duration,
) -> Result<(), ConnectionError> {
    loop {
        match timeout(idle_max, calls.recv()).await {
            Ok(Some(call)) => write_call(&mut writer, call, waiting, clock).await?,
            Ok(None) => break,
            // Close the idle connection's queue. A caller that arrives from now on opens a new connection.
            Err(_) if limiter.is_empty() => calls.close(),
            Err(_) => {}
        }
        writer.linger().await;
        while let Ok(call) = calls.try_recv() {
            write_call(&mut writer, call, waiting, clock).await?;
        }
        writer.flush().await?;
    }
    limiter.wait_until_empty().await;
    Ok(())
}

async fn write_call(
    writer: &mut FrameWriter,
    call: QueuedCall,
    waiting: &Mutex<InFlightCalls>,
    clock: &dyn Clock,
) -> Result<(), ConnectionError> {
    let QueuedCall { kind, body, due, responder, permit } = call;
    if responder.is_closed() {
        return Ok(());
    }
    let Some(body) = body.lock().take() else { return Ok(()) };
    let sent = clock.monotonic();
    let call = {
        let mut calls = waiting.lock();
        calls.last_id += 1;
        let call = calls.last_id;
        calls.sent.insert(call, SentCall { sent, due, responder, _permit: permit });
        call
    };
    let within_ms = RequestFrame::within_ms(due.saturating_sub(sent));
    let head = encode_request_head(call, kind, within_ms, body.iter().map(Bytes::len).sum());
    writer.put(&head, &body).await
}

/// Dispatches responses to their callers until the connection fails, and returns the error.
async fn dispatch_responses(
    mut reader: FrameReader,
    waiting: &Mutex<InFlightCalls>,
    clock: &dyn Clock,
    silence_max: Duration,
) -> ConnectionError {
    let mut check = pin!(sleep(silence_max));
    loop {
        let frame = tokio::select! { biased;
            frame = reader.next() => Some(frame),
            () = &mut check => None,
        };
        let Some(frame) = frame else {
            let now = clock.monotonic();
            let deadline = read_deadline(&waiting.lock(), reader.last_read(), now, silence_max);
            if now >= deadline {
                return ConnectionError::ReadTimeout(silence_max);
            }
            check.set(sleep(delay_until_timeout_check(clock, deadline - now)));
            continue;
        };
        let response = frame.and_then(|frame| ResponseFrame::decode(frame).map_err(ConnectionError::Frame));
        let response = match response {
            Ok(response) => response,
            Err(error) => return error,
        };
        let mut calls = waiting.lock();
        calls.has_response = true;
        let Some(call) = calls.sent.remove(&response.call) else {
            return ConnectionError::UnexpectedResponse(response.call);
        };
        // The caller may have stopped waiting.
        let _ = call.responder.send(response.outcome);
    }
}

/// Returns the delay until the next check of a connection whose read timeout expires after `left`. An early check in the shared phase costs
/// no extra wake-up. Such a check leaves at least [`OVERDUE_CHECK_INTERVAL_MIN`], so that the following check is on time.
fn delay_until_timeout_check(clock: &dyn Clock, left: Duration) -> Duration {
    phase::until_last_tick_within(clock, left.saturating_sub(OVERDUE_CHECK_INTERVAL_MIN))
        .unwrap_or(left.max(OVERDUE_CHECK_INTERVAL_MIN))
}

/// Returns the monotonic time at which the connection times out: a response is overdue, and nothing has been received for `silence_max`. A
/// server responds even to calls that have timed out. The result also covers calls that are sent from now on.
fn read_deadline(
    calls: &InFlightCalls,
    last_read: Duration,
    now: Duration,
    silence_max: Duration,
) -> Duration {
    let deadlines = calls.sent.values().map(|call| call.due.max(call.sent + silence_max));
    deadlines.fold(now + silence_max, Duration::min).max(last_read + silence_max)
}

#[test]
fn reconnect_delay_doubles_up_to_a_second() {
    let ms = |failures, random| reconnect_delay(failures, random).as_millis();
    assert_eq!([0, 1, 2, 3, 6, 99].map(|failures| ms(failures, 0)), [0, 25, 50, 100, 500, 500]);
    assert_eq!([0, 1, 2, 3, 6, 99].map(|failures| ms(failures, 512)), [0, 37, 75, 150, 750, 750]);
}
