//! The HTTP and HTTPS transport to one registry. Connections are reused.
//!
//! Invariant: the user and the password are stored only in `authorization`, and are sent only to the URL's host. Redirects are therefore
//! not followed.

use std::{fmt, num::NonZeroU32, sync::Arc, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use klamm_env::Env;
use klamm_http_client::{Client, Error as HttpError, Method, Options, Request, Response, StatusCode, header};
use klamm_tls::{Connector, Trust};
use percent_encoding::percent_decode_str;
use url::Url;

use crate::{error::Error, pacer::Pacer};

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const IDLE_CONNECTIONS_MAX: usize = 8;

/// The reason why a registry's URL is malformed. No message contains a part of the URL, which may have a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// The scheme is not HTTP or HTTPS.
    #[error("it begins with neither http:// nor https://")]
    UnsupportedScheme,
    /// The text has several URLs.
    #[error("it is a list; name one address")]
    List,
    /// The text is not a URL.
    #[error(transparent)]
    Syntax(#[from] url::ParseError),
    /// The URL has a query or a fragment after its path.
    #[error("it has a query or a fragment")]
    QueryOrFragment,
}

pub(crate) struct Endpoint {
    env: Env,
    options: Options,
    client: Client,
    /// The schedule of the requests, if their rate is limited.
    pub(crate) pacer: Option<Pacer>,
    /// The registry's URL, without credentials.
    url: Url,
    authorization: Option<String>,
}

/// Splits a registry URL into the URL without credentials, and the credentials as `user:password`. The credentials end at the last `@`,
/// because secrets often contain an unescaped `/`.
fn parse(text: &str) -> Result<(Url, Option<Vec<u8>>), UrlError> {
    let text = text.trim();
    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    if !["http", "https"].iter().any(|known| known.eq_ignore_ascii_case(scheme)) {
        return Err(UrlError::UnsupportedScheme);
    }
    if rest.contains("://") {
        return Err(UrlError::List);
    }
    let (credentials, address) =
        rest.rsplit_once('@').map_or((None, rest), |(credentials, address)| (Some(credentials), address));
    let url = Url::parse(&format!("{scheme}://{address}"))?;
    if url.query().is_some() || url.fragment().is_some() {
        return Err(UrlError::QueryOrFragment);
    }
    let decoded = |credentials: &str| {
        percent_decode_str(credentials)
            .chain((!credentials.contains(':')).then_some(b':'))
            .collect::<Vec<_>>()
    };
    Ok((url, credentials.map(decoded)))
}

/// Checks the URL of a registry.
///
/// # Errors
/// If it is malformed.
pub fn check_url(url: &str) -> Result<(), UrlError> {
    parse(url).map(drop)
}

impl Endpoint {
    /// Creates the transport for the registry at `url`. If `ca` is given, its PEM certificates replace the system's root certificates.
    pub(crate) fn new(url: &str, ca: Option<&[u8]>, env: &Env) -> Result<Self, Error> {
        let (url, credentials) = parse(url).map_err(|reason| {
            Error::Invalid(format!(
                "the schema registry's URL is malformed: {reason}; expected http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]"
            ))
        })?;
        if ca.is_some() && url.scheme() != "https" {
            return Err(Error::Invalid(format!("CA certificates are given, but {url} is not https")));
        }
        let tls = ca.map(|ca| Connector::new(Trust::Only(ca), None)).transpose().map_err(|error| {
            Error::Invalid(format!("can't use the schema registry's CA certificates: {error}"))
        })?;
        let options = Options {
            tls,
            timeout: Some(REQUEST_TIMEOUT),
            connect_timeout: Some(CONNECT_TIMEOUT),
            retry_window: REQUEST_TIMEOUT,
            response_bytes_max: RESPONSE_BYTES_MAX,
            idle_connections_max: IDLE_CONNECTIONS_MAX,
            ..Options::default()
        };
        let authorization =
            credentials.map(|credentials| format!("Basic {}", BASE64_STANDARD.encode(credentials)));
        let client = Client::new(env, options.clone());
        Ok(Self { env: env.clone(), options, client, pacer: None, url, authorization })
    }

    /// Returns a transport to the same registry that has a [`Pacer`].
    pub(crate) fn paced(&self, requests_per_second: NonZeroU32) -> Self {
        // The pacer must see each refusal, so the HTTP client does not retry.
        let options = Options { retry_window: Duration::ZERO, ..self.options.clone() };
        Self {
            env: self.env.clone(),
            client: Client::new(&self.env, options.clone()),
            options,
            pacer: Some(Pacer::new(Arc::clone(&self.env.clock), requests_per_second)),
            url: self.url.clone(),
            authorization: self.authorization.clone(),
        }
    }

    /// Reports a response to the pacer, if there is one. Returns true if the request must be sent again when the pacer allows it.
    pub(crate) fn record_response(&self, response: &Response<Bytes>) -> bool {
        let Some(pacer) = &self.pacer else { return false };
        let retry_after = self.client.retry_after(response);
        let is_refused = retry_after.is_some() || response.status() == StatusCode::TOO_MANY_REQUESTS;
        if is_refused {
            pacer.record_refusal(retry_after);
        } else {
            pacer.record_acceptance();
        }
        is_refused
    }

    /// Sends a request to `target`, which is relative to the registry's URL. A `DELETE` request is never retried.
    pub(crate) async fn send(
        &self,
        method: &Method,
        target: &str,
        body: Bytes,
    ) -> Result<Response<Bytes>, HttpError> {
        self.client.send(&self.url, self.request(method, target, body)?).await
    }

    /// Returns whether the response has a `Retry-After` header. [`Self::send`] has already honored the header as far as its deadline
    /// allowed.
    pub(crate) fn has_retry_after(&self, response: &Response<Bytes>) -> bool {
        self.client.retry_after(response).is_some()
    }

    fn request(&self, method: &Method, target: &str, body: Bytes) -> Result<Request<Bytes>, HttpError> {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{target}", self.url.path().trim_end_matches('/')))
            .header(header::ACCEPT, MEDIA_TYPE)
            .header(header::CONTENT_TYPE, MEDIA_TYPE)
            // Without this header, Confluent's registry omits the fields that old clients reject, such as GUIDs.
            .header("confluent-accept-unknown-properties", "true");
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        Ok(request.body(body)?)
    }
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
    fn credentials_are_stripped_from_urls_and_errors() {
        for (text, expected_url, credentials) in [
            ("registry:8081", "http://registry:8081/", None),
            ("https://key:12/a+b#c@registry/api/", "https://registry/api/", Some("key:12/a+b#c")),
            ("http://ann@example.com:a%40:b@[::1]:1", "http://[::1]:1/", Some("ann@example.com:a@:b")),
            ("http://token@registry", "http://registry/", Some("token:")),
        ] {
            let (url, found) = parse(text).unwrap();
            assert_eq!((url.as_str(), found.as_deref()), (expected_url, credentials.map(str::as_bytes)));
        }
        for text in
            ["ftp://a:secret@b", "http://a:secret@", "http://a:secret", "http://a,http://b", "a?secret"]
        {
            assert!(!parse(text).unwrap_err().to_string().contains("secret"), "{text}");
        }
    }
}
