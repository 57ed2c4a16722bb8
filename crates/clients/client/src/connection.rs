//! One connection to one broker. Several requests can be in flight. Their responses arrive in the order of the requests, as Kafka
//! guarantees.
//!
//! Invariant: a frame is written completely, or the connection is closed. A separate task writes the frames, so a canceled caller never
//! leaves a partial frame.

mod sasl;
mod throttle;

use std::{
    io,
    marker::PhantomData,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicI32, Ordering},
    },
    time::Duration,
};

use bytes::{BufMut as _, Bytes};
use futures_util::FutureExt as _;
use klamm_env::Env;
use klamm_protocol::{
    ApiKey, ApiVersionsRequest, Decode as _, Decoder, ErrorCode, Message as _, Request,
    decode_response_header, encode_request_frame,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    sync::{mpsc, oneshot},
    time::timeout,
};

use self::{
    sasl::{Credentials, SaslSession, SendPermit},
    throttle::ConnectionThrottle,
};
use crate::{
    Error, Options, Result, TokenSource,
    versions::{API_VERSIONS_VERSION_MAX, BrokerApiVersions, REGISTRY_API, Unsupported},
};

/// The timeout for each step of opening a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The capacity of a connection's queue of unsent requests, and of its queue of requests in flight.
const QUEUED_REQUESTS_MAX: usize = 64;
/// The maximum size of a response. A larger length prefix is treated as invalid.
const RESPONSE_BYTES_MAX: usize = 1 << 30;
/// The maximum memory that is allocated for a response before its bytes have arrived.
const PREALLOCATED_BYTES_MAX: usize = 16 << 20;

/// Brokers that serve this version of Fetch respond at once and expect the client to wait (KIP-219). Older ones delay the response instead.
const FIRST_FETCH_VERSION_WITH_CLIENT_THROTTLING: i16 = 8;

/// The reason that is reported when a connection closed without an I/O error.
const CLOSED_BY_PEER: &str = "closed by the peer";

/// The I/O error that closed a connection.
struct CloseReason {
    message: String,
    is_http: bool,
}

/// The server has sent the status line of HTTP in place of a response.
#[derive(Debug, thiserror::Error)]
#[error("it speaks HTTP")]
struct HttpResponse;

/// A connection to a broker, with negotiated API versions.
pub(crate) struct Connection {
    pub(crate) address: String,
    versions: BrokerApiVersions,
    client_id: String,
    correlation: AtomicI32,
    calls: mpsc::Sender<QueuedRequest>,
    close_reason: Arc<OnceLock<CloseReason>>,
    /// True if a response timed out, so the broker may have silently gone away, or if a re-authentication did not complete.
    is_abandoned: AtomicBool,
    /// The SASL session, if it expires and must be renewed.
    session: Option<SaslSession>,
    /// None if the connection does not wait for throttle times.
    throttle: Option<ConnectionThrottle>,
}

struct QueuedRequest {
    correlation: i32,
    frame: Vec<Bytes>,
    /// Whether the broker sends a response. If not, `reply` receives empty bytes once the frame is written.
    expects_response: bool,
    reply: oneshot::Sender<Bytes>,
}

/// An undecoded response to a request of type `R`. It owns the frame that the decoded response borrows from.
pub struct Answer<R> {
    address: String,
    frame: Bytes,
    version: i16,
    request_type: PhantomData<fn() -> R>,
}

impl<R: Request> Answer<R> {
    /// Decodes the response.
    pub fn get(&self) -> Result<R::Response<'_>> {
        let mut decoder = Decoder::trusting(&self.frame);
        decode_response_header(&mut decoder, R::API, self.version)
            .and_then(|_| R::Response::decode(&mut decoder, self.version))
            .map_err(|problem| Error::Malformed {
                address: self.address.clone(),
                api: R::API,
                problem: problem.to_string(),
            })
    }

    /// Returns the API version of the request and the response.
    pub(crate) fn version(&self) -> i16 {
        self.version
    }

    /// Returns the frame that the decoded response borrows from.
    pub fn frame(&self) -> &Bytes {
        &self.frame
    }
}

impl Connection {
    /// Connects, negotiates API versions, and authenticates. `token` takes precedence over the login in `options`.
    #[klamm_env::boxed]
    pub(crate) async fn open(
        env: &Env,
        address: &str,
        client_id: &str,
        options: &Options,
        token: Option<&TokenSource>,
    ) -> Result<Self> {
        let wait_max = CONNECT_TIMEOUT.min(options.timeout);
        let connect_error = |why| Error::Connect { address: address.to_owned(), why, told_by: None };
        let stream = match timeout(wait_max, connect(env, address, options)).await {
            Ok(stream) => stream.map_err(|error| connect_error(error.to_string()))?,
            Err(_) => return Err(connect_error(io::Error::from(io::ErrorKind::TimedOut).to_string())),
        };
        let (calls, queue) = mpsc::channel(QUEUED_REQUESTS_MAX);
        let close_reason = Arc::new(OnceLock::new());
        tokio::spawn(run_io_loop(stream, queue, Arc::clone(&close_reason)));
        let mut connection = Self {
            address: address.to_owned(),
            versions: BrokerApiVersions::default(),
            client_id: client_id.to_owned(),
            correlation: AtomicI32::new(0),
            calls,
            close_reason,
            is_abandoned: AtomicBool::new(false),
            session: None,
            throttle: None,
        };
        let advice = "it may require TLS";
        // In TLS 1.3, a server refuses a client's certificate after the handshake.
        #[cfg(feature = "tls")]
        let advice =
            if options.tls.is_some() { "it may require a client certificate that it trusts" } else { advice };
        let not_kafka_error =
            |why| connect_error(format!("the server does not respond as a Kafka broker ({why}); {advice}"));
        match connection.negotiate_versions(wait_max).await {
            Ok(()) => {
                let credentials = match (token, &options.login) {
                    (Some(token), _) => Credentials::Token(token.clone()),
                    (None, Some(login)) => Credentials::Password(login.clone()),
                    (None, None) => return Ok(connection),
                };
                let session = SaslSession::authenticate(&connection, env, credentials, wait_max).await?;
                connection.session = session;
                Ok(connection)
            }
            Err(Error::Closed { why, .. })
                if connection.close_reason.get().is_some_and(|reason| reason.is_http) =>
            {
                Err(connect_error(format!(
                    "the server does not respond as a Kafka broker ({why}); use the broker's Kafka port, usually 9092, not its HTTP port"
                )))
            }
            Err(Error::Closed { why, .. }) => Err(not_kafka_error(why)),
            Err(Error::Malformed { problem, .. }) => Err(not_kafka_error(problem)),
            Err(Error::TimedOut { after, .. }) => {
                Err(not_kafka_error(format!("no response within {} s", after.as_secs())))
            }
            Err(error) => Err(error),
        }
    }

    /// Negotiates API versions. An old broker responds to a too new ApiVersions request in version 0, with an error and its supported
    /// versions, and the request is then repeated in a lower version.
    async fn negotiate_versions(&mut self, wait_max: Duration) -> Result<()> {
        let mut version = API_VERSIONS_VERSION_MAX;
        loop {
            let request = ApiVersionsRequest {
                client_software_name: "klamm".into(),
                client_software_version: env!("CARGO_PKG_VERSION").into(),
                ..Default::default()
            };
            let mut raw_response = self.call(&request, version, wait_max).await?;
            let code = raw_response.frame.get(4..6).map_or(0, |code| i16::from_be_bytes([code[0], code[1]]));
            let is_old_broker = ErrorCode(code) == ErrorCode::UNSUPPORTED_VERSION && version > 0;
            if is_old_broker {
                raw_response.version = 0;
            }
            let response = raw_response.get()?;
            let served = BrokerApiVersions::new(
                response.api_keys.iter().map(|api| (api.api_key, api.min_version, api.max_version)),
            );
            if is_old_broker {
                version = served.highest_common(ApiKey::ApiVersions, version - 1).unwrap_or(0);
                continue;
            }
            let what = || format!("negotiating versions with {}", self.address);
            Error::check(response.error_code, None, what)?;
            self.versions = served;
            return Ok(());
        }
    }

    /// Makes [`Self::request`] wait for the throttle time of the previous response.
    pub(crate) fn obey_throttle_times(&mut self, env: &Env) {
        let client_must_wait = self
            .version(ApiKey::Fetch, i16::MAX)
            .is_ok_and(|version| version >= FIRST_FETCH_VERSION_WITH_CLIENT_THROTTLING);
        self.throttle = client_must_wait.then(|| ConnectionThrottle::new(Arc::clone(&env.clock)));
    }

    /// Whether the connection is closed or abandoned, and must not be reused.
    pub(crate) fn is_broken(&self) -> bool {
        self.calls.is_closed() || self.is_abandoned.load(Ordering::Relaxed)
    }

    /// Whether the broker supports the API.
    pub(crate) fn serves(&self, api: ApiKey) -> bool {
        self.versions.serves(api)
    }

    /// Whether the broker is Klamm 0.1.2 or later, which either applies the filter in a client id or refuses it.
    pub(crate) fn applies_filters(&self) -> bool {
        self.versions.has(REGISTRY_API.0, REGISTRY_API.1)
    }

    /// Returns the highest version of `api` that both sides support, up to `cap`.
    pub(crate) fn version(&self, api: ApiKey, cap: i16) -> Result<i16> {
        let address = self.address.clone();
        self.versions.highest_common(api, cap).map_err(|missing| match missing {
            Unsupported::Api => Error::NotServed { address, api },
            Unsupported::Version(theirs) => {
                let ours = (api.version_min(), api.version_max().min(cap));
                Error::NoCommonVersion { address, api, theirs, ours }
            }
        })
    }

    /// Sends a request in the highest common version up to `cap`, and waits for the response.
    pub(crate) async fn request<R: Request>(
        &self,
        request: &R,
        cap: i16,
        wait_max: Duration,
    ) -> Result<Answer<R>> {
        let version = self.version(R::API, cap)?;
        if let Some(throttle) = &self.throttle {
            throttle.wait().boxed().await;
        }
        let raw_response = self.call(request, version, wait_max).await?;
        if let Some(throttle) = &self.throttle {
            throttle.record(raw_response.get()?.throttle_time_ms());
        }
        Ok(raw_response)
    }

    /// Sends a request that has no response (Produce with acks=0).
    pub(crate) async fn send_without_response<R: Request>(
        &self,
        request: &R,
        wait_max: Duration,
    ) -> Result<()> {
        let version = self.version(R::API, i16::MAX)?;
        self.send(request, version, false, wait_max).await.map(|_| ())
    }

    async fn call<R: Request>(&self, request: &R, version: i16, wait_max: Duration) -> Result<Answer<R>> {
        let frame = self.send(request, version, true, wait_max).await?;
        Ok(Answer { address: self.address.clone(), frame, version, request_type: PhantomData })
    }

    async fn send<R: Request>(
        &self,
        request: &R,
        version: i16,
        expects_response: bool,
        wait_max: Duration,
    ) -> Result<Bytes> {
        let (correlation, frame) = self.encode(request, version)?;
        self.reauthenticate_and_send(R::API.name(), correlation, frame, expects_response, wait_max).await
    }

    /// Sends a SASL request. It does not acquire a `SendPermit`, because the login in progress already has exclusive use of the connection.
    async fn request_during_login<R: Request>(&self, request: &R, wait_max: Duration) -> Result<Answer<R>> {
        let version = self.version(R::API, i16::MAX)?;
        let (correlation, frame) = self.encode(request, version)?;
        let frame = self.send_frame_and_wait(None, R::API.name(), correlation, frame, true, wait_max).await?;
        Ok(Answer { address: self.address.clone(), frame, version, request_type: PhantomData })
    }

    /// Allocates the next correlation id, and returns it with the encoded request frame.
    fn encode<R: Request>(&self, request: &R, version: i16) -> Result<(i32, Vec<Bytes>)> {
        let correlation = self.correlation.fetch_add(1, Ordering::Relaxed);
        let frame = encode_request_frame(version, correlation, Some(&self.client_id), request)
            .map_err(|error| Error::Other(format!("the {} request can't be written: {error}", R::API)))?;
        Ok((correlation, frame))
    }

    /// See [`crate::Client::call_extension`].
    #[klamm_env::boxed]
    pub(crate) async fn call_extension(
        &self,
        key: i16,
        version: i16,
        mut frame: Vec<Bytes>,
        wait_max: Duration,
    ) -> Result<Option<Bytes>> {
        if !self.versions.has(key, version) {
            return Ok(None);
        }
        let correlation = self.correlation.fetch_add(1, Ordering::Relaxed);
        let length = 10 + self.client_id.len() + frame.iter().map(Bytes::len).sum::<usize>();
        let (Ok(length), Ok(id_bytes)) = (i32::try_from(length), i16::try_from(self.client_id.len())) else {
            return Err(Error::Other(format!("a request of API {key} is too large for a frame")));
        };
        let mut header = Vec::<u8>::new();
        header.put_i32(length);
        header.put_i16(key);
        header.put_i16(version);
        header.put_i32(correlation);
        header.put_i16(id_bytes);
        header.put_slice(self.client_id.as_bytes());
        frame.insert(0, header.into());
        let response = self.reauthenticate_and_send("a request", correlation, frame, true, wait_max).await?;
        Ok(Some(response.slice(4..)))
    }

    /// Re-authenticates if that is due, sends a frame, and waits for its response. `name` identifies the request in errors.
    #[klamm_env::boxed]
    async fn reauthenticate_and_send(
        &self,
        name: &str,
        correlation: i32,
        frame: Vec<Bytes>,
        expects_response: bool,
        wait_max: Duration,
    ) -> Result<Bytes> {
        let permit = match &self.session {
            Some(session) => Some(session.acquire_send_permit(self, wait_max).boxed().await?),
            None => None,
        };
        self.send_frame_and_wait(permit, name, correlation, frame, expects_response, wait_max).await
    }

    /// Sends a frame, and waits for its response. `permit` is released as soon as the frame is queued.
    async fn send_frame_and_wait(
        &self,
        permit: Option<SendPermit<'_>>,
        name: &str,
        correlation: i32,
        frame: Vec<Bytes>,
        expects_response: bool,
        wait_max: Duration,
    ) -> Result<Bytes> {
        let (reply, response) = oneshot::channel();
        let call = QueuedRequest { correlation, frame, expects_response, reply };
        let done = async {
            self.calls.send(call).await.ok()?;
            drop(permit);
            response.await.ok()
        };
        match timeout(wait_max, done).await {
            Ok(Some(frame)) => Ok(frame),
            Ok(None) => {
                let why = self.close_reason.get().map_or(CLOSED_BY_PEER, |reason| &reason.message).to_owned();
                Err(Error::Closed { address: self.address.clone(), why })
            }
            Err(_) => {
                self.is_abandoned.store(true, Ordering::Relaxed);
                let what = format!("{name} at {}", self.address);
                Err(Error::TimedOut { what, after: wait_max, last: None })
            }
        }
    }
}

type BoxedConnection = Box<dyn klamm_env::Connection>;

#[cfg_attr(not(feature = "tls"), expect(unused_variables))]
async fn connect(env: &Env, address: &str, options: &Options) -> io::Result<BoxedConnection> {
    let stream = env.net.connect(address).await?;
    #[cfg(feature = "tls")]
    if let Some(tls) = &options.tls {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        return tls.secure(stream, host).await.map_err(|error| io::Error::other(format!("no TLS: {error}")));
    }
    Ok(stream)
}

async fn run_io_loop(
    stream: BoxedConnection,
    mut queue: mpsc::Receiver<QueuedRequest>,
    close_reason: Arc<OnceLock<CloseReason>>,
) {
    let (reader, mut writer) = tokio::io::split(stream);
    let mut reader = BufReader::new(reader);
    let (in_flight_sender, mut in_flight) =
        mpsc::channel::<(i32, oneshot::Sender<Bytes>)>(QUEUED_REQUESTS_MAX);
    // The reason must be stored before a reply channel is dropped, because the drop wakes the caller that reads the reason.
    let record_error = |error: &io::Error| {
        let message = match error.kind() {
            io::ErrorKind::UnexpectedEof => CLOSED_BY_PEER.to_owned(),
            _ => error.to_string(),
        };
        let is_http = error.get_ref().is_some_and(|cause| cause.is::<HttpResponse>());
        let _ = close_reason.set(CloseReason { message, is_http });
    };
    let writing = async {
        while let Some(call) = queue.recv().await {
            let mut reply = Some(call.reply);
            if call.expects_response {
                let _ = in_flight_sender.send((call.correlation, reply.take().expect("it was there"))).await;
            }
            for piece in &call.frame {
                writer.write_all(piece).await.inspect_err(record_error)?;
            }
            writer.flush().await.inspect_err(record_error)?;
            if let Some(reply) = reply {
                let _ = reply.send(Bytes::new());
            }
        }
        Ok(())
    };
    let reading = async {
        loop {
            let next = tokio::select! { biased;
                next = in_flight.recv() => next,
                // The socket is readable although no request is pending: usually the broker has closed the connection.
                got = reader.fill_buf() => match got.inspect_err(record_error)? {
                    [] => return Err(io::Error::from(io::ErrorKind::UnexpectedEof)).inspect_err(record_error),
                    _ => in_flight.recv().await,
                },
            };
            let Some((correlation, reply)) = next else { return Ok(()) };
            let _ = reply.send(read_frame(&mut reader, correlation).await.inspect_err(record_error)?);
        }
    };
    let _: io::Result<()> = tokio::select! { biased;
        ended = reading => ended,
        ended = writing => ended,
    };
    // Dropping the queue fails all callers that are still waiting.
}

/// Reads the next response frame, and checks that it has the expected correlation id.
async fn read_frame(reader: &mut (impl tokio::io::AsyncRead + Unpin), correlation: i32) -> io::Result<Bytes> {
    let length = reader.read_i32().await?;
    if length.to_be_bytes() == *b"HTTP" {
        return Err(io::Error::other(HttpResponse));
    }
    let length = usize::try_from(length).ok().filter(|length| (4..=RESPONSE_BYTES_MAX).contains(length));
    let length = length.ok_or_else(|| io::Error::other("invalid response length"))?;
    // Beyond the limit, the buffer grows with the bytes that actually arrive, not with the announced length.
    let mut frame = Vec::with_capacity(length.min(PREALLOCATED_BYTES_MAX));
    let read = reader.take(length as u64).read_to_end(&mut frame).await?;
    if read < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    match frame.get(..4) == Some(&correlation.to_be_bytes()) {
        true => Ok(frame.into()),
        false => Err(io::Error::other("a response matches no request")),
    }
}
