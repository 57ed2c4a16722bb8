//! Sends statements to a broker's HTTP listener, which responds with the rows in the requested format.

use std::io::Write;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use klamm_client::{Options, TokenSource};
use klamm_http_client::{self as http, Body, Client, Request, Response, header};
use klamm_node::Env;
use klamm_sql::{ResultFormat, Statement};
use serde_json::{Value, json};
use url::{Host, Url};

use crate::cli::CliError;

/// The name of the header and of the trailer that carry a JSON array of warnings.
const WARNINGS_HEADER: &str = "klamm-warnings";
/// The size limit of an error response. Rows are streamed, and have no limit.
const ERROR_BODY_BYTES_MAX: usize = 64 << 20;
/// How much of a response's end is searched for the reason of a late failure.
const REASON_BYTES_MAX: usize = 16 << 10;

pub(super) struct Server {
    pub(super) url: Url,
    /// The client options. Only the credentials and the TLS settings are used.
    pub(super) options: Options,
    pub(super) token: Option<TokenSource>,
}

/// The value of `--server` is not an HTTP or HTTPS address.
#[derive(Debug, thiserror::Error)]
#[error("expected a URL such as http://127.0.0.1:8080")]
pub(super) struct InvalidServerUrl;

/// The value of `--server`: `HOST:PORT`, or a URL.
#[derive(Debug, Clone)]
pub(super) struct ServerAddress {
    url: Url,
    has_scheme: bool,
}

impl ServerAddress {
    pub(super) fn parse(text: &str) -> Result<Self, InvalidServerUrl> {
        let has_scheme = text.contains("://");
        let url = Url::parse(&if has_scheme { text.to_owned() } else { format!("http://{text}") });
        let mut url =
            url.ok().filter(|url| ["http", "https"].contains(&url.scheme())).ok_or(InvalidServerUrl)?;
        // The password is never sent, and messages quote the URL.
        let _ = url.set_password(None);
        Ok(Self { url, has_scheme })
    }

    /// Returns the URL. Without a scheme, it has the one that a broker with TLS serves, if the command `has_tls`.
    pub(super) fn url(self, has_tls: bool) -> Url {
        let Self { mut url, has_scheme } = self;
        let is_loopback = match url.host() {
            Some(Host::Ipv4(address)) => address.is_loopback(),
            Some(Host::Ipv6(address)) => address.is_loopback(),
            _ => url.host_str() == Some("localhost"),
        };
        if has_tls && !has_scheme && !is_loopback {
            url.set_scheme("https").expect("both schemes have hosts");
        }
        url
    }
}

impl Server {
    /// Runs a statement in the broker, writes its rows to `out`, and returns its warnings. There is no deadline, because a query may run
    /// until the user stops it.
    pub(super) async fn run(
        &self,
        statement: &Statement,
        format: ResultFormat,
        out: &mut impl Write,
    ) -> Result<Vec<String>, CliError> {
        let options = http::Options {
            tls: self.options.tls.clone(),
            response_bytes_max: ERROR_BODY_BYTES_MAX,
            ..http::Options::default()
        };
        let client = Client::new(&Env::os(), options);
        let request = self.request(statement, format).await?;
        let response = client.stream(&self.url, request).await.map_err(|error| self.failure(error))?;
        if !response.status().is_success() {
            return Err(self.error_response(&client, response).await);
        }
        // Prefer the trailer, because the header may have fewer warnings. The header is the fallback if a proxy drops the trailer.
        let mut warnings = response.headers().get(WARNINGS_HEADER).cloned();
        let mut body = response.into_body();
        let mut tail = Vec::new();
        let failure =
            |error, tail: &[u8]| late_reason(tail).map_or_else(|| self.failure(error), CliError::failed);
        while let Some(frame) =
            body.frame().await.transpose().map_err(|error| failure(error.into(), &tail))?
        {
            let data = frame.data_ref().map_or(&[][..], |data| data);
            out.write_all(data)?;
            tail.extend(&data[data.len().saturating_sub(REASON_BYTES_MAX)..]);
            tail.drain(..tail.len().saturating_sub(REASON_BYTES_MAX));
            warnings =
                frame.trailers_ref().and_then(|fields| fields.get(WARNINGS_HEADER).cloned()).or(warnings);
        }
        warnings.map_or(Ok(Vec::new()), |json| serde_json::from_slice(json.as_bytes())).map_err(|error| {
            CliError::failed(format!("the warnings from {} can't be read: {error}", self.url))
        })
    }

    async fn request(&self, statement: &Statement, format: ResultFormat) -> Result<Request<Bytes>, CliError> {
        let mut request = Request::post("/api/v1/sql")
            .header(header::TE, "trailers")
            .header(header::CONNECTION, "TE")
            .header(header::CONTENT_TYPE, "application/json");
        if let Some(source) = &self.token {
            let token = source.token().await?;
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        } else if let Some(login) = &self.options.login {
            request = request.header(
                header::AUTHORIZATION,
                format!("Basic {}", STANDARD.encode(format!("{}:{}", login.user, login.password))),
            );
        }
        let body = json!({"sql": statement.to_string(), "format": format.name()}).to_string();
        request.body(Bytes::from(body)).map_err(CliError::failed)
    }

    /// Reads the message of a response whose status is not a success.
    async fn error_response(&self, client: &Client, response: Response<Body>) -> CliError {
        let status = response.status();
        let body: Value = match client.read_to_end(response.into_body()).await {
            Ok(body) => serde_json::from_slice(&body).unwrap_or_default(),
            Err(error) => return self.failure(error),
        };
        match body["error"].as_str() {
            Some(message) => CliError::failed(message),
            None => CliError::failed(format!(
                "{} responded with {status}; was that broker built with the feature sql?",
                self.url
            )),
        }
    }

    fn failure(&self, error: http::Error) -> CliError {
        let url = &self.url;
        CliError::failed(match error {
            _ if error.is_connect() => {
                format!("can't reach {url}: {error}; --server takes the address of the broker's --http")
            }
            http::Error::ProxyLogin => format!("can't reach {url}: {error}"),
            http::Error::TlsConfig(_) | http::Error::InvalidRequest(_) => error.to_string(),
            _ => format!("the response from {url} was interrupted: {error}"),
        })
    }
}

/// Returns the reason with which the broker ends the body of a statement that fails after its first rows, before it breaks the connection.
fn late_reason(tail: &[u8]) -> Option<String> {
    let tail = String::from_utf8_lossy(tail);
    let line = tail.strip_suffix('\n')?.lines().next_back()?;
    let of_json = |(_, reason): (&str, &str)| serde_json::from_str(reason.strip_suffix('}')?).ok();
    let in_json =
        line.rsplit_once("],\"error\":").or(line.strip_prefix("{\"error\":").map(|reason| ("", reason)));
    in_json.and_then(of_json).or_else(|| line.strip_prefix("error: ").map(str::to_owned))
}
