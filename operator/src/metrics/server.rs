//! The HTTP server for `/metrics` and `/livez`. It runs on every replica, whether that leads or not.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// Beyond this number the oldest connection is closed, so that idle clients can't make the liveness probe fail.
const CONNECTIONS_MAX: usize = 32;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
const REQUEST_BYTES_MAX: usize = 16 << 10;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
#[error("can't listen on {address}, which --metrics-address names: {cause}")]
pub struct ListenError {
    address: SocketAddr,
    cause: std::io::Error,
}

/// Starts the server in a task that runs until the process exits. `render` returns the current metrics.
pub async fn start(
    address: SocketAddr,
    render: impl Fn() -> String + Clone + Send + 'static,
) -> Result<(), ListenError> {
    let listener = TcpListener::bind(address).await.map_err(|cause| ListenError { address, cause })?;
    tokio::spawn(async move {
        let mut connections = VecDeque::<JoinHandle<()>>::new();
        loop {
            match listener.accept().await {
                Ok((stream, _)) => connections.push_back(tokio::spawn(serve(stream, render.clone()))),
                Err(error) => {
                    tracing::warn!("can't accept a connection for metrics: {error}");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
            connections.retain(|task| !task.is_finished());
            let excess = connections.len().saturating_sub(CONNECTIONS_MAX);
            connections.drain(..excess).for_each(|task| task.abort());
        }
    });
    Ok(())
}

async fn serve(stream: TcpStream, render: impl Fn() -> String) {
    let service =
        service_fn(move |request| std::future::ready(Ok::<_, Infallible>(respond(&request, &render))));
    let connection = http1::Builder::new()
        .keep_alive(false)
        .max_buf_size(REQUEST_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    if let Ok(Err(error)) = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await {
        tracing::debug!("a request for metrics failed: {error}");
    }
}

fn respond(request: &Request<Incoming>, render: impl Fn() -> String) -> Response<String> {
    let (status, body) = match (request.method(), request.uri().path()) {
        (&Method::GET | &Method::HEAD, "/metrics") => (StatusCode::OK, render()),
        (&Method::GET | &Method::HEAD, "/livez") => (StatusCode::OK, "ok\n".to_owned()),
        _ => (StatusCode::NOT_FOUND, "the operator serves GET /metrics and GET /livez\n".to_owned()),
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let format = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, format);
    response
}
