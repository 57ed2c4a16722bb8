//! One connection to a peer, with the calls on it. Its task connects, sends calls, and hands out the answers.
//!
//! Contract: whoever takes the body of a call first decides about it: the task, to send it, or the caller, to give up.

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
    frame::{Answer, Outcome, Request, request_head},
    handshake::{VERSIONS, introduce},
    phase,
    room::{Place, Room},
    stream::{FrameReader, FrameWriter},
};

/// The shortest time between two checks for calls that should have been answered, unless the second is in the shared phase.
const CHECK_MIN: Duration = Duration::from_millis(250);

/// A call's body, until it is sent or given up.
pub(crate) type Unsent = Arc<Mutex<Option<Vec<Bytes>>>>;

/// A call on its way to the connection's task.
pub(crate) struct QueuedCall {
    pub(crate) kind: u16,
    pub(crate) body: Unsent,
    /// When its caller gives up (monotonic).
    pub(crate) due: Duration,
    pub(crate) answer: oneshot::Sender<Outcome>,
    pub(crate) place: Place,
}

/// Why a connection ended.
#[derive(Debug, Clone)]
pub(crate) struct End {
    pub(crate) why: ConnectionError,
    /// Connections in a row that gave no answer.
    pub(crate) failures: u32,
    /// When the next one may be made (monotonic).
    pub(crate) next: Duration,
}

/// The callers' end of a connection.
#[derive(Clone)]
pub(crate) struct Line {
    pub(crate) calls: mpsc::Sender<QueuedCall>,
    pub(crate) room: Room,
    /// The negotiated version, once the connection is made.
    pub(crate) version: Arc<OnceLock<u16>>,
    end: Arc<Mutex<Option<End>>>,
}

impl Line {
    /// Starts the task. `failures` connections before this one gave no answer.
    pub(crate) fn open(env: Env, me: Member, peer: PeerAddress, failures: u32) -> Self {
        let room = Room::new(&me.limits);
        let (sender, calls) = mpsc::channel(me.limits.calls_max);
        let (end, version) = (Arc::default(), Arc::default());
        let line =
            Self { calls: sender, room: room.clone(), version: Arc::clone(&version), end: Arc::clone(&end) };
        let task = Task { env, me, peer, room, version, calls, waiting: Mutex::default() };
        tokio::spawn(task.run(end, failures));
        line
    }

    /// Why the connection ended; None as long as it did not, and if it was merely idle.
    pub(crate) fn end(&self) -> Option<End> {
        self.end.lock().clone()
    }
}

/// A call that was sent.
struct Waiting {
    sent: Duration,
    due: Duration,
    answer: oneshot::Sender<Outcome>,
    _place: Place,
}

#[derive(Default)]
struct Calls {
    next: u64,
    sent: BTreeMap<u64, Waiting>,
    answered: bool,
}

struct Task {
    env: Env,
    me: Member,
    peer: PeerAddress,
    room: Room,
    version: Arc<OnceLock<u16>>,
    calls: mpsc::Receiver<QueuedCall>,
    waiting: Mutex<Calls>,
}

impl Task {
    async fn run(mut self, end: Arc<Mutex<Option<End>>>, failures: u32) {
        let Err(why) = self.serve().await else { return };
        tracing::debug!(peer = %self.peer, %why, "connection to a broker ended");
        let failures = if self.waiting.lock().answered { 0 } else { failures + 1 };
        let next = self.env.clock.monotonic() + reconnect_delay(failures, self.env.entropy.u64());
        // The callers see it when their calls are dropped, after this.
        *end.lock() = Some(End { why, failures, next });
    }

    /// Ends well when the connection was idle, or nobody can call any more.
    async fn serve(&mut self) -> Result<(), ConnectionError> {
        let connect_max = self.me.limits.connect_max;
        let connection = timeout(connect_max, Box::pin(self.connect())).await;
        let (connection, version) =
            connection.map_err(|_| ConnectionError::ConnectTimeout(connect_max))??;
        self.version.get_or_init(|| version);
        let Limits { body_bytes_max, silence_max, idle_max, .. } = self.me.limits;
        let (read, write) = tokio::io::split(connection);
        let reader = FrameReader::new(read, body_bytes_max, Arc::clone(&self.env.clock), version);
        let writer = FrameWriter::new(write, silence_max, version);
        let (clock, waiting) = (&*self.env.clock, &self.waiting);
        tokio::select! { biased;
            why = receive(reader, waiting, clock, silence_max) => Err(why),
            sent = send(writer, &mut self.calls, waiting, clock, &self.room, idle_max) => sent,
        }
    }

    async fn connect(&self) -> Result<(Box<dyn Connection>, u16), ConnectionError> {
        let mut connection = self.env.net.connect(&self.peer.address).await?;
        let version = introduce(&mut *connection, &self.me, self.peer.id, &*self.env.entropy, VERSIONS).await;
        Ok((connection, version.map_err(ConnectionError::Handshake)?))
    }
}

/// The delay before the next connection, after `failures` in a row that gave no response.
fn reconnect_delay(failures: u32, random: u64) -> Duration {
    Backoff::BROKER.jittered(failures, Jitter::UpperHalf, random)
}

/// Sends calls until there is none for long.
async fn send(
    mut writer: FrameWriter,
    calls: &mut mpsc::Receiver<QueuedCall>,
    waiting: &Mutex<Calls>,
    clock: &dyn Clock,
    room: &Room,
    idle_max: Duration,
) -> Result<(), ConnectionError> {
    loop {
        match timeout(idle_max, calls.recv()).await {
            Ok(Some(call)) => put(&mut writer, call, waiting, clock).await?,
            Ok(None) => break,
            // A caller that comes now makes another connection.
            Err(_) if room.is_empty() => calls.close(),
            Err(_) => {}
        }
        writer.linger().await;
        while let Ok(call) = calls.try_recv() {
            put(&mut writer, call, waiting, clock).await?;
        }
        writer.flush().await?;
    }
    room.emptied().await;
    Ok(())
}

async fn put(
    writer: &mut FrameWriter,
    call: QueuedCall,
    waiting: &Mutex<Calls>,
    clock: &dyn Clock,
) -> Result<(), ConnectionError> {
    let QueuedCall { kind, body, due, answer, place } = call;
    if answer.is_closed() {
        return Ok(());
    }
    let Some(body) = body.lock().take() else { return Ok(()) };
    let sent = clock.monotonic();
    let call = {
        let mut calls = waiting.lock();
        calls.next += 1;
        let call = calls.next;
        calls.sent.insert(call, Waiting { sent, due, answer, _place: place });
        call
    };
    let within_ms = Request::within_ms(due.saturating_sub(sent));
    let head = request_head(call, kind, within_ms, body.iter().map(Bytes::len).sum());
    writer.put(&head, &body).await
}

/// Hands out answers until the connection ends; why it does.
async fn receive(
    mut reader: FrameReader,
    waiting: &Mutex<Calls>,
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
            let silent_from = silent_from(&waiting.lock(), reader.heard(), now, silence_max);
            if now >= silent_from {
                return ConnectionError::ReadTimeout(silence_max);
            }
            check.set(sleep(until_check(clock, silent_from - now)));
            continue;
        };
        let answer = frame.and_then(|frame| Answer::decode(frame).map_err(ConnectionError::Frame));
        let answer = match answer {
            Ok(answer) => answer,
            Err(why) => return why,
        };
        let mut calls = waiting.lock();
        calls.answered = true;
        let Some(call) = calls.sent.remove(&answer.call) else {
            return ConnectionError::UnexpectedResponse(answer.call);
        };
        // Nobody may wait any more.
        let _ = call.answer.send(answer.outcome);
    }
}

/// The time until the next check of a connection that counts as silent after `left`. An early check in the shared phase costs no
/// wake-up. It leaves [`CHECK_MIN`], so that the check after it is on time.
fn until_check(clock: &dyn Clock, left: Duration) -> Duration {
    phase::until_last_within(clock, left.saturating_sub(CHECK_MIN)).unwrap_or(left.max(CHECK_MIN))
}

/// The earliest time at which a call should have been answered (a server answers late ones too), while nothing came for
/// `silence_max`. A call that is sent from now on counts, too.
fn silent_from(calls: &Calls, heard: Duration, now: Duration, silence_max: Duration) -> Duration {
    let owed = calls.sent.values().map(|call| call.due.max(call.sent + silence_max));
    owed.fold(now + silence_max, Duration::min).max(heard + silence_max)
}

#[test]
fn pauses_double_up_to_a_second() {
    let ms = |failures, random| reconnect_delay(failures, random).as_millis();
    assert_eq!([0, 1, 2, 3, 6, 99].map(|failures| ms(failures, 0)), [0, 25, 50, 100, 500, 500]);
    assert_eq!([0, 1, 2, 3, 6, 99].map(|failures| ms(failures, 512)), [0, 37, 75, 150, 750, 750]);
}
