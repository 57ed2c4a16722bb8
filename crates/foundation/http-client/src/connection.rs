//! One HTTP/1.1 connection: direct, to a forwarding proxy (for `http`), or through a CONNECT tunnel (for `https`).

use std::io;

use bytes::Bytes;
use http::{HeaderValue, Request, Response, Uri, header};
use http_body_util::Full;
use hyper::{
    body::Incoming,
    client::conn::http1::{self, SendRequest},
};
use hyper_util::rt::TokioIo;
use klamm_env::Net;
use klamm_tls::Connector;
use url::{Position, Url};

use crate::{error::Error, proxy::Proxy};

const USER_AGENT: &str = concat!("klamm/", env!("CARGO_PKG_VERSION"));

type BoxedConnection = Box<dyn klamm_env::Connection>;

pub(crate) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// The proxy that reads and forwards each request. It is `None` for a tunnel, so that the server never sees the proxy's credentials.
    forwarding_proxy: Option<Proxy>,
}

impl Connection {
    /// Connects to `server`. `tls` must be `Some` if and only if the server's scheme is `https`.
    pub(crate) async fn open(
        net: &dyn Net,
        server: &Url,
        proxy: Option<Proxy>,
        tls: Option<&Connector>,
    ) -> Result<Self, Error> {
        let host = server.host_str().unwrap_or_default();
        let address = format!("{host}:{}", server.port_or_known_default().unwrap_or_default());
        let mut stream = match &proxy {
            Some(proxy) => {
                net.connect(&proxy.address).await.map_err(|cause| proxy_connect_error(proxy, cause))?
            }
            None => net.connect(&address).await.map_err(Error::Connect)?,
        };
        if let Some(tls) = tls {
            if let Some(proxy) = &proxy {
                stream = open_tunnel(stream, proxy, &address).await?;
            }
            stream = tls.secure(stream, host.trim_matches(['[', ']'])).await.map_err(Error::TlsHandshake)?;
        }
        let (sender, driver) = http1::handshake::<_, Full<Bytes>>(TokioIo::new(stream)).await?;
        // The task ends when the sender and the response's body have been dropped.
        tokio::spawn(driver);
        Ok(Self { sender, forwarding_proxy: proxy.filter(|_| tls.is_none()) })
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Sends the request, and waits for the head of the response.
    pub(crate) async fn send(
        &mut self,
        server: &Url,
        request: Request<Bytes>,
    ) -> Result<Response<Incoming>, Error> {
        let request = self.add_standard_headers(server, request)?;
        self.sender.ready().await?;
        let response = self.sender.send_request(request).await?;
        match &self.forwarding_proxy {
            Some(proxy) if response.status() == http::StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
                Err(Error::ProxyRefused { proxy: proxy.address.clone(), status: response.status() })
            }
            _ => Ok(response),
        }
    }

    /// Adds the standard headers. For a forwarding proxy, it also makes the target absolute and adds the proxy's credentials.
    fn add_standard_headers(
        &self,
        server: &Url,
        mut request: Request<Bytes>,
    ) -> http::Result<Request<Full<Bytes>>> {
        let authority = &server[Position::BeforeHost..Position::AfterPort];
        request.headers_mut().insert(header::HOST, HeaderValue::from_str(authority)?);
        request.headers_mut().insert(header::USER_AGENT, HeaderValue::from_static(USER_AGENT));
        if let Some(proxy) = &self.forwarding_proxy {
            let target = format!("http://{authority}{}", request.uri()).parse::<Uri>()?;
            *request.uri_mut() = target;
            if let Some(authorization) = &proxy.authorization {
                request.headers_mut().insert(header::PROXY_AUTHORIZATION, authorization.clone());
            }
        }
        Ok(request.map(Full::new))
    }
}

/// Asks the proxy at the other end of `stream` for a tunnel to `address`, and returns the stream once the tunnel is open.
async fn open_tunnel(
    stream: BoxedConnection,
    proxy: &Proxy,
    address: &str,
) -> Result<BoxedConnection, Error> {
    let mut request =
        Request::connect(address).header(header::HOST, address).header(header::USER_AGENT, USER_AGENT);
    if let Some(authorization) = &proxy.authorization {
        request = request.header(header::PROXY_AUTHORIZATION, authorization.clone());
    }
    let request = request.body(Full::<Bytes>::default())?;
    let broken = |error: hyper::Error| proxy_connect_error(proxy, io::Error::other(error));
    let (mut sender, driver) =
        http1::handshake::<_, Full<Bytes>>(TokioIo::new(stream)).await.map_err(broken)?;
    let accepted = async {
        match sender.send_request(request).await.map_err(broken)?.status() {
            status if status.is_success() => Ok(()),
            status => Err(Error::ProxyRefused { proxy: proxy.address.clone(), status }),
        }
    };
    let released = async { driver.without_shutdown().await.map_err(broken) };
    let ((), parts) = tokio::try_join!(accepted, released)?;
    // The client speaks first in TLS, so hyper has buffered no bytes of the server.
    Ok(parts.io.into_inner())
}

fn proxy_connect_error(proxy: &Proxy, cause: io::Error) -> Error {
    Error::ProxyConnect { proxy: proxy.address.clone(), cause }
}
