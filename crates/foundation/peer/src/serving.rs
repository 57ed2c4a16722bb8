//! Serves the connection of an authenticated broker. Its calls run concurrently, and their responses are sent in any order.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use klamm_env::Connection;
use klamm_model::BrokerId;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    error::{ConnectionError, HandshakeError},
    frame::{CallOutcome, RequestFrame, ResponseFrame},
    handler::{PeerHandler, Response, ServerState},
    handshake::Caller,
    stream::{FrameReader, FrameWriter},
};

/// The maximum number of responses that wait to be written. A call that finds the queue full waits, and still counts as in flight.
const QUEUED_RESPONSES_MAX: usize = 16;
/// The server's idle timeout, as a multiple of the caller's. Callers close idle connections; this catches those that were lost silently.
const IDLE_TIMEOUT_FACTOR: u32 = 3;

/// Serves a connection until it closes, and returns the reason.
pub(crate) async fn serve<H: PeerHandler>(
    connection: Box<dyn Connection>,
    caller: Caller,
    address: &str,
    shared: Arc<ServerState<H>>,
) -> ConnectionError {
    let limits = &shared.me.limits;
    let (read, write) = tokio::io::split(connection);
    let reader = FrameReader::new(read, limits.body_bytes_max, Arc::clone(&shared.clock));
    let writer = FrameWriter::new(write, limits.silence_max);
    let (sender, responses) = mpsc::channel(QUEUED_RESPONSES_MAX);
    tokio::select! { biased;
        error = write_responses(writer, responses) => error,
        error = read_calls(reader, caller, address, &shared, sender) => error,
    }
}

async fn write_responses(
    mut writer: FrameWriter,
    mut responses: mpsc::Receiver<ResponseFrame>,
) -> ConnectionError {
    let write = async {
        while let Some(response) = responses.recv().await {
            queue_response(&mut writer, response).await?;
            writer.linger().await;
            while let Ok(response) = responses.try_recv() {
                queue_response(&mut writer, response).await?;
            }
            writer.flush().await?;
        }
        Ok(())
    };
    write.await.err().unwrap_or(ConnectionError::Finished)
}

async fn queue_response(writer: &mut FrameWriter, response: ResponseFrame) -> Result<(), ConnectionError> {
    let (head, body) = response.encode();
    writer.put(&head, &[body]).await
}

async fn read_calls<H: PeerHandler>(
    mut reader: FrameReader,
    Caller { id: from, cluster, .. }: Caller,
    address: &str,
    shared: &Arc<ServerState<H>>,
    responses: mpsc::Sender<ResponseFrame>,
) -> ConnectionError {
    let limits = &shared.me.limits;
    let idle_max = limits.idle_max * IDLE_TIMEOUT_FACTOR;
    let mut calls = JoinSet::new();
    // A submitted call only waits for its response, so it needs no task of its own.
    let mut submitted_calls = FuturesUnordered::new();
    let mut bytes = 0;
    let mut guard = None;
    let mut last_completed = Duration::ZERO;
    // This timer is reset only when it fires, so that calls do not pay for it.
    let mut idle_timer = pin!(sleep(idle_max));
    loop {
        let in_flight = calls.len() + submitted_calls.len();
        let has_capacity = in_flight < limits.calls_max && bytes < limits.calls_bytes_max;
        let frame = tokio::select! { biased;
            Some(ended) = calls.join_next() => match ended {
                Ok(freed) => {
                    (bytes, last_completed) = (bytes - freed, shared.clock.monotonic());
                    continue;
                }
                Err(panic) => return ConnectionError::HandlerPanicked(panic.to_string()),
            },
            Some(freed) = submitted_calls.next() => {
                (bytes, last_completed) = (bytes - freed, shared.clock.monotonic());
                continue;
            }
            frame = reader.next(), if has_capacity => frame,
            () = &mut idle_timer => {
                let last_active = reader.last_read().max(last_completed);
                let left = (last_active + idle_max).saturating_sub(shared.clock.monotonic());
                if left.is_zero() && in_flight == 0 {
                    return ConnectionError::Idle;
                }
                idle_timer.set(sleep(if left.is_zero() { idle_max } else { left }));
                continue;
            }
        };
        let request = match frame.map(RequestFrame::decode) {
            Ok(Ok(request)) => request,
            Ok(Err(error)) => return ConnectionError::Frame(error),
            Err(error) => return error,
        };
        // This broker may have joined a cluster since the handshake.
        if shared.me.cluster.conflicts_with(cluster) {
            return ConnectionError::Handshake(HandshakeError::OtherCluster);
        }
        guard.get_or_insert_with(|| shared.handler.connection_guard(from, request.kind, &request.body));
        shared.handler.audit(address, request.kind, &request.body);
        let (shared, responses, size) = (Arc::clone(shared), responses.clone(), request.body.len());
        bytes += size;
        let submitted = shared.handler.submit(request.kind, &request.body);
        let is_submitted = submitted.is_some();
        let call = async move {
            let call = request.call;
            let outcome = handle(request, submitted, from, &shared).await;
            // The send fails only if the connection has closed.
            let _ = responses.send(ResponseFrame { call, outcome }).await;
            size
        };
        if is_submitted {
            submitted_calls.push(call);
        } else {
            calls.spawn(call);
        }
    }
}

async fn handle<H: PeerHandler>(
    request: RequestFrame,
    submitted: Option<Response>,
    from: BrokerId,
    shared: &ServerState<H>,
) -> CallOutcome {
    let within = Duration::from_millis(request.within_ms.into());
    let max = shared.me.limits.body_bytes_max;
    let (kind, body) = (request.kind, request.body);
    let response = async move {
        match submitted {
            Some(response) => response.await,
            None => shared.handler.handle(from, kind, body).await,
        }
    };
    match timeout(within, response).await {
        Ok(Ok(body)) if body.len() > max => {
            CallOutcome::Refused(format!("the response has {} bytes, above the limit of {max}", body.len()))
        }
        Ok(Ok(body)) => CallOutcome::Done(body),
        Ok(Err(refusal)) => CallOutcome::Refused(refusal.0),
        Err(_) => CallOutcome::TimedOut,
    }
}
