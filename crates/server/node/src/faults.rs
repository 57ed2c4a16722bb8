//! Faults that `klamm dev` injects into Kafka requests from the network. Other brokers have no fault table.

mod error_response;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_net::{Call, Response};
use klamm_protocol::{ApiKey, Decoder, ErrorCode, decode_request_header};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use self::error_response::Injection;

/// The maximum number of faults in the table, including exhausted ones.
const FAULTS_MAX: usize = 10_000;
const DELAY_MS_MAX: u64 = 3_600_000;

/// The request body with which a test defines a fault.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FaultSpec {
    api: String,
    error: Option<String>,
    delay_ms: Option<u64>,
    #[serde(default)]
    disconnect: bool,
    count: Option<u64>,
    pub(crate) broker: Option<i32>,
}

/// The reason why a fault can't be added.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FaultError {
    #[error("{0:?} is no API that Klamm serves; the names are Kafka's, such as Produce or OffsetCommit")]
    UnknownApi(String),
    #[error("{0:?} is no error of Kafka's; the names are such as NOT_LEADER_OR_FOLLOWER")]
    UnknownError(String),
    #[error("{0} can be delayed or disconnected, but takes no error; these APIs do: {apis}", apis = error_response::failable_api_names())]
    NoErrorResponse(ApiKey),
    #[error("a fault needs error, delay_ms or disconnect")]
    NoEffect,
    #[error("error and disconnect exclude each other")]
    ErrorAndDisconnect,
    #[error("count must be 1 or more")]
    ZeroCount,
    #[error("delay_ms may be {DELAY_MS_MAX} at most")]
    LongDelay,
    #[error("there are {FAULTS_MAX} faults; DELETE /faults removes them")]
    TooMany,
}

/// An injected fault, with the number of requests that it has affected and will still affect.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Fault {
    id: u64,
    #[serde(rename = "api")]
    api_name: &'static str,
    remaining: u64,
    hits: u64,
    #[serde(skip)]
    api: ApiKey,
    #[serde(skip)]
    broker: Option<i32>,
    #[serde(skip)]
    delay: Duration,
    #[serde(skip)]
    effect: FaultEffect,
}

/// The effect of a fault on a request, after the delay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FaultEffect {
    Handle,
    Error(ErrorCode),
    Disconnect,
}

/// The fault table of all brokers in the process. A request gets the oldest fault that matches it.
#[derive(Debug, Default)]
pub(crate) struct Faults(Mutex<FaultTable>);

#[derive(Debug, Default)]
struct FaultTable {
    faults: Vec<Fault>,
    last_id: u64,
}

impl Faults {
    /// Validates a fault, adds it to the table, and returns its id.
    pub(crate) fn add(&self, spec: &FaultSpec) -> Result<u64, FaultError> {
        let mut served = klamm_broker::served().iter().map(|served| served.key);
        let api = served.find(|api| api.name().eq_ignore_ascii_case(&spec.api));
        let api = api.ok_or_else(|| FaultError::UnknownApi(spec.api.clone()))?;
        let effect = match (&spec.error, spec.disconnect) {
            (Some(_), true) => return Err(FaultError::ErrorAndDisconnect),
            (Some(_), _) if !error_response::FAILABLE_APIS.contains(&api) => {
                return Err(FaultError::NoErrorResponse(api));
            }
            (Some(name), _) => FaultEffect::Error(parse_error_code(name)?),
            (None, true) => FaultEffect::Disconnect,
            (None, false) if spec.delay_ms.is_some() => FaultEffect::Handle,
            (None, false) => return Err(FaultError::NoEffect),
        };
        let (remaining, delay_ms) = (spec.count.unwrap_or(1), spec.delay_ms.unwrap_or(0));
        if remaining == 0 {
            return Err(FaultError::ZeroCount);
        }
        if delay_ms > DELAY_MS_MAX {
            return Err(FaultError::LongDelay);
        }
        let mut table = self.0.lock();
        if table.faults.len() >= FAULTS_MAX {
            return Err(FaultError::TooMany);
        }
        table.last_id += 1;
        let (id, broker, delay) = (table.last_id, spec.broker, Duration::from_millis(delay_ms));
        table.faults.push(Fault { id, api_name: api.name(), remaining, hits: 0, api, broker, delay, effect });
        Ok(id)
    }

    pub(crate) fn list(&self) -> Vec<Fault> {
        self.0.lock().faults.clone()
    }

    pub(crate) fn clear(&self) {
        self.0.lock().faults.clear();
    }

    /// Finds the fault that matches a request and counts the hit. Returns the delay and the injection.
    fn match_request(&self, broker: i32, frame: &[u8]) -> Option<(Duration, Injection)> {
        let mut table = self.0.lock();
        if table.faults.is_empty() {
            return None;
        }
        let mut body = Decoder::new(frame);
        let header = decode_request_header(&mut body).ok()?;
        let api = header.api().ok().filter(|api| api.serves(header.api_version))?;
        let fault = table.faults.iter_mut().find(|fault| {
            fault.remaining > 0 && fault.api == api && fault.broker.is_none_or(|only| only == broker)
        })?;
        let injection = match fault.effect {
            FaultEffect::Handle => Injection::Handle,
            FaultEffect::Disconnect => Injection::Disconnect,
            FaultEffect::Error(code) => error_response::injection_for(api, &header, body, code)?,
        };
        if matches!(injection, Injection::EndFetchSession(_)) {
            return Some((Duration::ZERO, injection));
        }
        fault.remaining -= 1;
        fault.hits += 1;
        Some((fault.delay, injection))
    }
}

fn parse_error_code(name: &str) -> Result<ErrorCode, FaultError> {
    let known = ErrorCode::ALL.iter().find(|code| code.is_err() && code.name().eq_ignore_ascii_case(name));
    known.copied().ok_or_else(|| FaultError::UnknownError(name.to_owned()))
}

/// Applies the shared fault table to the requests of one broker.
#[derive(Debug, Clone)]
pub(crate) struct FaultInjector {
    pub(crate) faults: Arc<Faults>,
    pub(crate) broker: i32,
}

impl FaultInjector {
    /// Passes a request to `handle`, unless a fault replaces its handling. A request that is failed has no effect on the broker.
    pub(crate) fn call(&self, frame: Bytes, handle: impl FnOnce(Bytes) -> Call) -> Call {
        let Some((delay, injection)) = self.faults.match_request(self.broker, &frame) else {
            return handle(frame);
        };
        let ready = |response| -> klamm_net::ResponseFuture { Box::pin(std::future::ready(response)) };
        let response = match injection {
            Injection::Handle => handle(frame).response,
            Injection::Disconnect => ready(Response::close("an injected fault")),
            Injection::Respond(frame) | Injection::EndFetchSession(frame) => ready(Response::Frame(frame)),
            Injection::FailTopics { version, code } => {
                let response = handle(frame).response;
                Box::pin(async move { error_response::fail_topics(response.await, version, code) })
            }
        };
        let response = async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            response.await
        };
        // Later requests on the connection must not overtake this one.
        Call { overlaps: false, response: Box::pin(response) }
    }
}
