//! Requests to identity providers. Each has a connection of its own, and the caller sets its deadline.

use std::io;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Request, Response, client::conn::http1, header, header::HeaderValue};
use hyper_util::rt::TokioIo;
use klamm_env::Env;
use klamm_tls::{Connector, Trust};
use url::{Position, Url};

const RESPONSE_BYTES_MAX: usize = 1 << 20;
const REDIRECTS_MAX: usize = 5;

/// The body of a public document. Redirects are followed, but not from `https` to `http`.
pub(crate) async fn get(env: &Env, url: &Url) -> io::Result<Bytes> {
    let mut url = url.clone();
    for _ in 0..=REDIRECTS_MAX {
        let request = Request::builder()
            .header(header::ACCEPT, "application/json, application/jwk-set+json, */*;q=0.1");
        let response = send(env, &url, request.body(Bytes::new()).map_err(io::Error::other)?).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response.into_body());
        }
        let location = response.headers().get(header::LOCATION).filter(|_| status.is_redirection());
        let next = location.and_then(|location| url.join(location.to_str().ok()?).ok());
        url = match next {
            Some(next) if next.scheme() == "https" || next.scheme() == url.scheme() => next,
            Some(next) => return Err(io::Error::other(format!("the redirect to {next} is not to https"))),
            None => return Err(io::Error::other(format!("the server responded with {status}"))),
        };
    }
    Err(io::Error::other("too many redirects; configure the final URL"))
}

/// Sends a request to `url`, in place of the request's own URI. It follows no redirect.
#[klamm_env::boxed]
pub(crate) async fn send(env: &Env, url: &Url, request: Request<Bytes>) -> io::Result<Response<Bytes>> {
    let host = url.host_str().unwrap_or_default();
    let port = url.port_or_known_default().unwrap_or_default();
    let mut stream = env.net.connect(&format!("{host}:{port}")).await?;
    if url.scheme() == "https" {
        let connector = Connector::new(Trust::System, None).map_err(io::Error::other)?;
        stream = connector.secure(stream, host.trim_matches(['[', ']'])).await?;
    }
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    let mut request = request.map(Full::new);
    *request.uri_mut() = url[Position::BeforePath..Position::AfterQuery].parse().map_err(io::Error::other)?;
    let authority = url[Position::BeforeHost..Position::AfterPort].parse().map_err(io::Error::other)?;
    request.headers_mut().insert(header::HOST, authority);
    let agent = HeaderValue::from_static(concat!("klamm/", env!("CARGO_PKG_VERSION")));
    request.headers_mut().insert(header::USER_AGENT, agent);
    let response = async move {
        let (head, body) = sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(io::Error::other)?;
        Ok(Response::from_parts(head, body.to_bytes()))
    };
    tokio::join!(connection, response).1
}
