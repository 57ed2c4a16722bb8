//! A connection of a broker whose id is proved: its calls run side by side, and their answers leave in any order.

use std::{sync::Arc, time::Duration};

use klamm_env::Connection;
use klamm_model::BrokerId;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    error::ConnectionError,
    frame::{Answer, Outcome, Request},
    handler::{PeerHandler, Response, Shared},
    stream::{FrameReader, FrameWriter},
};

/// Answers that wait to be written; a call that finds more keeps its place.
const ANSWERS_MAX: usize = 16;
/// The caller closes idle connections. One that was cut off silently is closed here, after so many times as long.
const IDLE_TIMES: u32 = 3;

/// Serves a connection to its end; why it ended.
pub(crate) async fn serve<H: PeerHandler>(
    connection: Box<dyn Connection>,
    version: u16,
    from: BrokerId,
    address: &str,
    shared: Arc<Shared<H>>,
) -> ConnectionError {
    let limits = &shared.me.limits;
    let (read, write) = tokio::io::split(connection);
    let reader = FrameReader::new(read, limits.body_bytes_max, Arc::clone(&shared.clock), version);
    let writer = FrameWriter::new(write, limits.silence_max, version);
    let (sender, answers) = mpsc::channel(ANSWERS_MAX);
    tokio::select! { biased;
        why = write_answers(writer, answers) => why,
        why = take_calls(reader, from, address, &shared, sender) => why,
    }
}

async fn write_answers(mut writer: FrameWriter, mut answers: mpsc::Receiver<Answer>) -> ConnectionError {
    let write = async {
        while let Some(answer) = answers.recv().await {
            put(&mut writer, answer).await?;
            writer.linger().await;
            while let Ok(answer) = answers.try_recv() {
                put(&mut writer, answer).await?;
            }
            writer.flush().await?;
        }
        Ok(())
    };
    write.await.err().unwrap_or(ConnectionError::Finished)
}

async fn put(writer: &mut FrameWriter, answer: Answer) -> Result<(), ConnectionError> {
    let (head, body) = answer.encode();
    writer.put(&head, &[body]).await
}

async fn take_calls<H: PeerHandler>(
    mut reader: FrameReader,
    from: BrokerId,
    address: &str,
    shared: &Arc<Shared<H>>,
    answers: mpsc::Sender<Answer>,
) -> ConnectionError {
    let limits = &shared.me.limits;
    let idle_max = limits.idle_max * IDLE_TIMES;
    let mut calls = JoinSet::new();
    let mut bytes = 0;
    loop {
        let has_room = calls.len() < limits.calls_max && bytes < limits.calls_bytes_max;
        let frame = tokio::select! { biased;
            Some(ended) = calls.join_next() => match ended {
                Ok(freed) => {
                    bytes -= freed;
                    continue;
                }
                Err(panic) => return ConnectionError::HandlerPanicked(panic.to_string()),
            },
            frame = reader.next(), if has_room => frame,
            () = sleep(idle_max), if calls.is_empty() => {
                if shared.clock.monotonic() < reader.heard() + idle_max {
                    continue;
                }
                return ConnectionError::Idle;
            }
        };
        let request = match frame.map(Request::decode) {
            Ok(Ok(request)) => request,
            Ok(Err(error)) => return ConnectionError::Frame(error),
            Err(why) => return why,
        };
        shared.handler.audit(address, request.kind, &request.body);
        let (shared, answers, size) = (Arc::clone(shared), answers.clone(), request.body.len());
        bytes += size;
        let submitted = shared.handler.submit(request.kind, &request.body);
        calls.spawn(async move {
            let call = request.call;
            let outcome = handle(request, submitted, from, &shared).await;
            // An error says that the connection ended.
            let _ = answers.send(Answer { call, outcome }).await;
            size
        });
    }
}

async fn handle<H: PeerHandler>(
    request: Request,
    submitted: Option<Response>,
    from: BrokerId,
    shared: &Shared<H>,
) -> Outcome {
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
            Outcome::Refused(format!("the response has {} bytes, above the limit of {max}", body.len()))
        }
        Ok(Ok(body)) => Outcome::Done(body),
        Ok(Err(refusal)) => Outcome::Refused(refusal.0),
        Err(_) => Outcome::Late,
    }
}
