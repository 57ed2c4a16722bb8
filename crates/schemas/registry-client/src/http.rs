//! HTTP and HTTPS to one registry. Connections are kept for the next request.
//!
//! Invariant: the user and the password are only in `authorization`, and go only to the URL's host, so redirects are not followed.

use std::{fmt, sync::OnceLock, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::{
    Method, Request,
    client::conn::http1::{self, SendRequest},
    header,
};
use hyper_util::rt::TokioIo;
use klamm_env::Env;
use klamm_tls::{Connector, Trust};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use tokio::time::timeout;
use url::{Position, Url};

use crate::error::Error;

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
const CONNECT_MAX: Duration = Duration::from_secs(10);
const RESPONSE_MAX: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const IDLE_CONNECTIONS_MAX: usize = 8;
/// Firewalls drop idle connections without a word.
const IDLE_MAX: Duration = Duration::from_secs(20);

type Sender = SendRequest<Full<Bytes>>;

/// Why a request has no response.
pub(crate) enum Failure {
    /// The connection broke, and another one may not.
    Broken(String),
    /// A retry would fail in the same way, or take too long.
    Final(String),
}

pub(crate) struct Endpoint {
    env: Env,
    /// Without credentials.
    url: Url,
    authorization: Option<String>,
    /// The system's roots are loaded when they are first needed.
    tls: OnceLock<Result<Connector, String>>,
    /// Each with the time of its last use.
    idle: Mutex<Vec<(Sender, Duration)>>,
}

/// The URL without its credentials, and those as `user:password`. They end at the last `@`, because secrets often have an unescaped `/`.
fn parse(text: &str) -> Result<(Url, Option<Vec<u8>>), String> {
    let text = text.trim();
    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    if !["http", "https"].iter().any(|known| known.eq_ignore_ascii_case(scheme)) {
        return Err("it begins with neither http:// nor https://".to_owned());
    }
    if rest.contains("://") {
        return Err("it is a list; name one address".to_owned());
    }
    let (login, place) = rest.rsplit_once('@').map_or((None, rest), |(login, place)| (Some(login), place));
    let url = Url::parse(&format!("{scheme}://{place}")).map_err(|error| error.to_string())?;
    if url.query().is_some() || url.fragment().is_some() {
        return Err("it has a query or a fragment".to_owned());
    }
    let decoded = |login: &str| {
        percent_decode_str(login).chain((!login.contains(':')).then_some(b':')).collect::<Vec<_>>()
    };
    Ok((url, login.map(decoded)))
}

/// Checks the URL of a registry.
///
/// # Errors
/// What is wrong with it. The text has no part of the URL.
pub fn check_url(url: &str) -> Result<(), String> {
    parse(url).map(drop)
}

impl Endpoint {
    /// `ca` is PEM text that replaces the system's roots.
    pub(crate) fn new(url: &str, ca: Option<&[u8]>, env: &Env) -> Result<Self, Error> {
        let (url, login) = parse(url).map_err(|why| {
            Error::Invalid(format!(
                "the schema registry's URL is malformed: {why}; expected http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]"
            ))
        })?;
        let tls = OnceLock::new();
        if let Some(ca) = ca {
            if url.scheme() != "https" {
                return Err(Error::Invalid(format!("CA certificates are given, but {url} is not https")));
            }
            let connector = Connector::new(Trust::Only(ca), None).map_err(|error| {
                Error::Invalid(format!("can't use the schema registry's CA certificates: {error}"))
            })?;
            let _ = tls.set(Ok(connector));
        }
        let authorization = login.map(|login| format!("Basic {}", BASE64_STANDARD.encode(login)));
        Ok(Self { env: env.clone(), url, authorization, tls, idle: Mutex::default() })
    }

    /// The status and the body of the response.
    #[klamm_env::boxed]
    pub(crate) async fn send(
        &self,
        method: &Method,
        target: &str,
        body: Bytes,
    ) -> Result<(u16, Bytes), Failure> {
        let request =
            self.request(method, target, body).map_err(|error| Failure::Final(error.to_string()))?;
        // A deletion is not repeated, so it does not risk a connection that the server is closing.
        let kept = if method == Method::DELETE { None } else { self.take_idle() };
        let mut sender = match kept {
            Some(sender) => sender,
            None => within(CONNECT_MAX, self.connect()).await?,
        };
        let response = within(RESPONSE_MAX, exchange(&mut sender, request)).await?;
        let mut idle = self.idle.lock();
        if idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push((sender, self.env.clock.monotonic()));
        }
        Ok(response)
    }

    fn request(
        &self,
        method: &Method,
        target: &str,
        body: Bytes,
    ) -> hyper::http::Result<Request<Full<Bytes>>> {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{target}", self.url.path().trim_end_matches('/')))
            .header(header::HOST, &self.url[Position::BeforeHost..Position::AfterPort])
            .header(header::USER_AGENT, concat!("klamm/", env!("CARGO_PKG_VERSION")))
            .header(header::ACCEPT, MEDIA_TYPE)
            .header(header::CONTENT_TYPE, MEDIA_TYPE)
            // Without it, Confluent leaves out the fields that old clients refuse, such as GUIDs.
            .header("confluent-accept-unknown-properties", "true");
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        request.body(Full::new(body))
    }

    fn take_idle(&self) -> Option<Sender> {
        let (mut idle, now) = (self.idle.lock(), self.env.clock.monotonic());
        idle.retain(|(sender, used)| !sender.is_closed() && now.saturating_sub(*used) < IDLE_MAX);
        idle.pop().map(|(sender, _)| sender)
    }

    async fn connect(&self) -> Result<Sender, Failure> {
        let host = self.url.host_str().unwrap_or_default();
        let address = format!("{host}:{}", self.url.port_or_known_default().unwrap_or_default());
        let mut stream = self.env.net.connect(&address).await.map_err(broken)?;
        if self.url.scheme() == "https" {
            let system = || Connector::new(Trust::System, None).map_err(|error| error.to_string());
            let connector = self.tls.get_or_init(system).clone().map_err(Failure::Final)?;
            let secured = connector.secure(stream, host.trim_matches(['[', ']'])).await;
            stream = secured.map_err(|error| Failure::Final(error.to_string()))?;
        }
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(broken)?;
        // It ends when the sender is dropped.
        tokio::spawn(connection);
        Ok(sender)
    }
}

async fn exchange(sender: &mut Sender, request: Request<Full<Bytes>>) -> Result<(u16, Bytes), Failure> {
    sender.ready().await.map_err(broken)?;
    let (head, body) = sender.send_request(request).await.map_err(broken)?.into_parts();
    match Limited::new(body, RESPONSE_BYTES_MAX).collect().await {
        Ok(body) => Ok((head.status.as_u16(), body.to_bytes())),
        Err(error) if error.is::<LengthLimitError>() => {
            Err(Failure::Final(format!("its response has more than {RESPONSE_BYTES_MAX} bytes")))
        }
        Err(error) => Err(broken(error)),
    }
}

async fn within<T>(limit: Duration, step: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let late = |_| Failure::Final(format!("no response within {} s", limit.as_secs()));
    timeout(limit, step).await.map_err(late)?
}

fn broken(error: impl fmt::Display) -> Failure {
    Failure::Broken(error.to_string())
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.url.as_str().trim_end_matches('/'))
    }
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn credentials_leave_the_url() {
        for (text, place, login) in [
            ("registry:8081", "http://registry:8081/", None),
            ("https://key:12/a+b#c@registry/api/", "https://registry/api/", Some("key:12/a+b#c")),
            ("http://ann@example.com:a%40:b@[::1]:1", "http://[::1]:1/", Some("ann@example.com:a@:b")),
            ("http://token@registry", "http://registry/", Some("token:")),
        ] {
            let (url, found) = parse(text).unwrap();
            assert_eq!((url.as_str(), found.as_deref()), (place, login.map(str::as_bytes)));
        }
        for text in
            ["ftp://a:secret@b", "http://a:secret@", "http://a:secret", "http://a,http://b", "a?secret"]
        {
            assert!(!parse(text).unwrap_err().contains("secret"), "{text}");
        }
    }
}
