//! One connection to one broker. Several calls can be in progress. Their answers arrive in the order of the
//! calls, as Kafka guarantees.
//!
//! Invariant: a frame is written completely, or the connection is closed. A separate task writes the frames,
//! so a caller that stops waiting does not cut a frame.

mod sasl;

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
    ApiKey, ApiVersionsRequest, Decode as _, Decoder, ErrorCode, Request, decode_response_header,
    encode_request_frame,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    sync::{mpsc, oneshot},
    time::timeout,
};

use self::sasl::{Credentials, Session, Turn};
use crate::{
    Error, Options, Result, TokenSource,
    versions::{API_VERSIONS, Missing, Versions},
};

/// The longest that connecting takes.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(10);
/// Calls under way on a connection.
const CALLS_MAX: usize = 64;
/// The longest answer that is believed.
const FRAME_BYTES_MAX: usize = 1 << 30;
/// The most memory that is reserved for a response before its bytes have come.
const RESERVED_BYTES_MAX: usize = 16 << 20;

/// Why a connection broke that ended without an error.
const CLOSED: &str = "closed by the peer";

/// A connection whose versions are negotiated.
pub(crate) struct Connection {
    pub(crate) address: String,
    versions: Versions,
    client_id: String,
    correlation: AtomicI32,
    calls: mpsc::Sender<Call>,
    broken: Arc<OnceLock<String>>,
    /// Whether an answer did not come in time, so that the other side may be gone without a word; or a login was not completed.
    is_abandoned: AtomicBool,
    /// The login, if it expires.
    session: Option<Session>,
}

struct Call {
    correlation: i32,
    frame: Vec<Bytes>,
    /// Whether the broker answers; if not, the reply is empty and comes when the frame is written.
    answered: bool,
    reply: oneshot::Sender<Bytes>,
}

/// An answer that owns its frame.
#[doc(hidden)]
pub struct Answer<R> {
    address: String,
    frame: Bytes,
    version: i16,
    of: PhantomData<fn() -> R>,
}

impl<R: Request> Answer<R> {
    /// Reads it.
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

    /// The version that was spoken.
    pub(crate) fn version(&self) -> i16 {
        self.version
    }

    /// The frame it borrows from.
    pub fn frame(&self) -> &Bytes {
        &self.frame
    }
}

impl Connection {
    /// Connects, asks what is served, and logs in: with the token if there is one.
    #[klamm_env::boxed]
    pub(crate) async fn open(
        env: &Env,
        address: &str,
        client_id: &str,
        options: &Options,
        token: Option<&TokenSource>,
    ) -> Result<Self> {
        let wait_max = CONNECT_WAIT_MAX.min(options.timeout);
        let no = |why| Error::Connect { address: address.to_owned(), why, told_by: None };
        let stream = match timeout(wait_max, connect(env, address, options)).await {
            Ok(stream) => stream.map_err(|error| no(error.to_string()))?,
            Err(_) => return Err(no(io::Error::from(io::ErrorKind::TimedOut).to_string())),
        };
        let (calls, queue) = mpsc::channel(CALLS_MAX);
        let broken = Arc::new(OnceLock::new());
        tokio::spawn(run(stream, queue, Arc::clone(&broken)));
        let mut connection = Self {
            address: address.to_owned(),
            versions: Versions::default(),
            client_id: client_id.to_owned(),
            correlation: AtomicI32::new(0),
            calls,
            broken,
            is_abandoned: AtomicBool::new(false),
            session: None,
        };
        let advice = "it may require TLS";
        // In TLS 1.3, a server refuses a client's certificate after the handshake.
        #[cfg(feature = "tls")]
        let advice =
            if options.tls.is_some() { "it may require a client certificate that it trusts" } else { advice };
        let stranger = |why| no(format!("the server does not respond as a Kafka broker ({why}); {advice}"));
        match connection.negotiate(wait_max).await {
            Ok(()) => {
                let credentials = match (token, &options.login) {
                    (Some(token), _) => Credentials::Token(token.clone()),
                    (None, Some(login)) => Credentials::Password(login.clone()),
                    (None, None) => return Ok(connection),
                };
                let session = Session::begin(&connection, env, credentials, wait_max).await?;
                connection.session = session;
                Ok(connection)
            }
            Err(Error::Closed { why, .. }) => Err(stranger(why)),
            Err(Error::Malformed { problem, .. }) => Err(stranger(problem)),
            Err(Error::TimedOut { after, .. }) => {
                Err(stranger(format!("no response within {} s", after.as_secs())))
            }
            Err(error) => Err(error),
        }
    }

    /// An old broker answers a new version in version 0, with an error and what it has.
    async fn negotiate(&mut self, wait_max: Duration) -> Result<()> {
        let mut version = API_VERSIONS;
        loop {
            let request = ApiVersionsRequest {
                client_software_name: "klamm".into(),
                client_software_version: env!("CARGO_PKG_VERSION").into(),
                ..Default::default()
            };
            let mut answer = self.call(&request, version, wait_max).await?;
            let code = answer.frame.get(4..6).map_or(0, |code| i16::from_be_bytes([code[0], code[1]]));
            let old = ErrorCode(code) == ErrorCode::UNSUPPORTED_VERSION && version > 0;
            if old {
                answer.version = 0;
            }
            let told = answer.get()?;
            let served = Versions::new(
                told.api_keys.iter().map(|api| (api.api_key, api.min_version, api.max_version)),
            );
            if old {
                version = served.pick(ApiKey::ApiVersions, version - 1).unwrap_or(0);
                continue;
            }
            let what = || format!("negotiating versions with {}", self.address);
            Error::check(told.error_code, None, what)?;
            self.versions = served;
            return Ok(());
        }
    }

    /// Whether calls can't succeed any more.
    pub(crate) fn is_broken(&self) -> bool {
        self.calls.is_closed() || self.is_abandoned.load(Ordering::Relaxed)
    }

    /// Whether the broker has the API.
    pub(crate) fn serves(&self, api: ApiKey) -> bool {
        self.versions.serves(api)
    }

    /// The version to speak, up to `cap`.
    pub(crate) fn version(&self, api: ApiKey, cap: i16) -> Result<i16> {
        let address = self.address.clone();
        self.versions.pick(api, cap).map_err(|missing| match missing {
            Missing::Api => Error::NotServed { address, api },
            Missing::Version(theirs) => {
                let ours = (api.version_min(), api.version_max().min(cap));
                Error::NoCommonVersion { address, api, theirs, ours }
            }
        })
    }

    /// Asks in the highest common version up to `cap`.
    pub(crate) async fn ask<R: Request>(
        &self,
        request: &R,
        cap: i16,
        wait_max: Duration,
    ) -> Result<Answer<R>> {
        let version = self.version(R::API, cap)?;
        self.call(request, version, wait_max).await
    }

    /// Sends what is not answered (Produce with acks=0).
    pub(crate) async fn tell<R: Request>(&self, request: &R, wait_max: Duration) -> Result<()> {
        let version = self.version(R::API, i16::MAX)?;
        self.send(request, version, false, wait_max).await.map(|_| ())
    }

    async fn call<R: Request>(&self, request: &R, version: i16, wait_max: Duration) -> Result<Answer<R>> {
        let frame = self.send(request, version, true, wait_max).await?;
        Ok(Answer { address: self.address.clone(), frame, version, of: PhantomData })
    }

    async fn send<R: Request>(
        &self,
        request: &R,
        version: i16,
        answered: bool,
        wait_max: Duration,
    ) -> Result<Bytes> {
        let (correlation, frame) = self.encode(request, version)?;
        self.exchange(R::API.name(), correlation, frame, answered, wait_max).await
    }

    /// Asks without waiting for a turn, which the login has.
    async fn ask_for_login<R: Request>(&self, request: &R, wait_max: Duration) -> Result<Answer<R>> {
        let version = self.version(R::API, i16::MAX)?;
        let (correlation, frame) = self.encode(request, version)?;
        let frame = self.transmit(None, R::API.name(), correlation, frame, true, wait_max).await?;
        Ok(Answer { address: self.address.clone(), frame, version, of: PhantomData })
    }

    /// The next correlation id, and the request's frame with it.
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
        let response = self.exchange("a request", correlation, frame, true, wait_max).await?;
        Ok(Some(response.slice(4..)))
    }

    /// Renews the login if that is due, sends a frame, and waits for its response. `name` is for errors.
    #[klamm_env::boxed]
    async fn exchange(
        &self,
        name: &str,
        correlation: i32,
        frame: Vec<Bytes>,
        answered: bool,
        wait_max: Duration,
    ) -> Result<Bytes> {
        let turn = match &self.session {
            Some(session) => Some(session.turn(self, wait_max).boxed().await?),
            None => None,
        };
        self.transmit(turn, name, correlation, frame, answered, wait_max).await
    }

    /// Sends a frame, and waits for its response. The turn ends when the frame is queued.
    async fn transmit(
        &self,
        turn: Option<Turn<'_>>,
        name: &str,
        correlation: i32,
        frame: Vec<Bytes>,
        answered: bool,
        wait_max: Duration,
    ) -> Result<Bytes> {
        let (reply, answer) = oneshot::channel();
        let call = Call { correlation, frame, answered, reply };
        let done = async {
            self.calls.send(call).await.ok()?;
            drop(turn);
            answer.await.ok()
        };
        match timeout(wait_max, done).await {
            Ok(Some(frame)) => Ok(frame),
            Ok(None) => {
                let why = self.broken.get().cloned().unwrap_or_else(|| CLOSED.to_owned());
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

type Stream = Box<dyn klamm_env::Connection>;

#[cfg_attr(not(feature = "tls"), expect(unused_variables))]
async fn connect(env: &Env, address: &str, options: &Options) -> io::Result<Stream> {
    let stream = env.net.connect(address).await?;
    #[cfg(feature = "tls")]
    if let Some(tls) = &options.tls {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        return tls.secure(stream, host).await.map_err(|error| io::Error::other(format!("no TLS: {error}")));
    }
    Ok(stream)
}

async fn run(stream: Stream, mut queue: mpsc::Receiver<Call>, broken: Arc<OnceLock<String>>) {
    let (reader, mut writer) = tokio::io::split(stream);
    let mut reader = BufReader::new(reader);
    let (sent, mut waiting) = mpsc::channel::<(i32, oneshot::Sender<Bytes>)>(CALLS_MAX);
    // Set before a reply is dropped, which is when a caller asks why.
    let note = |error: &io::Error| {
        let _ = broken.set(match error.kind() {
            io::ErrorKind::UnexpectedEof => CLOSED.to_owned(),
            _ => error.to_string(),
        });
    };
    let writing = async {
        while let Some(call) = queue.recv().await {
            let mut reply = Some(call.reply);
            if call.answered {
                let _ = sent.send((call.correlation, reply.take().expect("it was there"))).await;
            }
            for piece in &call.frame {
                writer.write_all(piece).await.inspect_err(note)?;
            }
            writer.flush().await.inspect_err(note)?;
            if let Some(reply) = reply {
                let _ = reply.send(Bytes::new());
            }
        }
        Ok(())
    };
    let reading = async {
        loop {
            let next = tokio::select! { biased;
                next = waiting.recv() => next,
                // Nothing was asked: the other side ends the connection.
                got = reader.fill_buf() => match got.inspect_err(note)? {
                    [] => return Err(io::Error::from(io::ErrorKind::UnexpectedEof)).inspect_err(note),
                    _ => waiting.recv().await,
                },
            };
            let Some((correlation, reply)) = next else { return Ok(()) };
            let _ = reply.send(read_frame(&mut reader, correlation).await.inspect_err(note)?);
        }
    };
    let _: io::Result<()> = tokio::select! { biased;
        ended = reading => ended,
        ended = writing => ended,
    };
    // Dropping the queue tells all who wait.
}

/// Reads the answer to the call of that number.
async fn read_frame(reader: &mut (impl tokio::io::AsyncRead + Unpin), correlation: i32) -> io::Result<Bytes> {
    let length = reader.read_i32().await?;
    let length = usize::try_from(length).ok().filter(|length| (4..=FRAME_BYTES_MAX).contains(length));
    let length = length.ok_or_else(|| io::Error::other("invalid response length"))?;
    // Beyond a limit it grows with what comes, not with what is announced.
    let mut frame = Vec::with_capacity(length.min(RESERVED_BYTES_MAX));
    let read = reader.take(length as u64).read_to_end(&mut frame).await?;
    if read < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    match frame.get(..4) == Some(&correlation.to_be_bytes()) {
        true => Ok(frame.into()),
        false => Err(io::Error::other("a response matches no request")),
    }
}
