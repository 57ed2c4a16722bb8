//! An in-process network, through which clients in the broker's own process reach the cluster's brokers without sockets. The clients speak
//! Kafka's protocol on it, and the usual handlers respond. Requests that are addressed to another broker are forwarded to it.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream::FuturesOrdered};
use klamm_env::{Connection, Env, Listener as Listening, Net};
use klamm_model::BrokerId;
use klamm_protocol::ApiKey;
use tokio::{
    io::{
        AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, ReadBuf, WriteHalf,
        duplex, split,
    },
    sync::{mpsc, oneshot},
};

use crate::{
    Broker, Listener, Principal, ResponseAction, Session,
    cluster::calls::ForwardedRequest,
    request::listener::{Endpoint, INTERNAL_ADDRESS},
};

/// The address of the local broker on the in-process network.
pub const IN_PROCESS_ADDRESS: &str = "inside:0";
/// The buffer size for each direction of an in-process connection.
const BUFFER_BYTES: usize = 256 << 10;

/// The maximum number of requests that run concurrently on one connection.
const IN_FLIGHT_MAX: usize = 64;

/// The in-process network for the clients of one principal.
struct InProcessNet {
    broker: Arc<Broker>,
    principal: Principal,
    /// The address of the principal's real client, for ACLs and audit lines.
    from: SocketAddr,
}

impl Broker {
    /// Returns an [`Env`] for an in-process client that acts as `principal`. It is the broker's environment with the in-process network, on
    /// which the client bootstraps from [`IN_PROCESS_ADDRESS`]. `from` is the principal's address, for ACLs.
    pub fn in_process_env(self: &Arc<Self>, principal: Principal, from: IpAddr) -> Env {
        let net = InProcessNet { broker: Arc::clone(self), principal, from: SocketAddr::new(from, 0) };
        Env { net: Arc::new(net), ..self.env.clone() }
    }
}

impl InProcessNet {
    /// Returns the id of the live broker that has this address in Metadata responses.
    fn broker_id_at_address(&self, address: &str) -> Option<BrokerId> {
        if address == IN_PROCESS_ADDRESS {
            return Some(self.broker.config.id);
        }
        let image = self.broker.local_shards.image.load();
        let (requested_host, requested_port) = address.rsplit_once(':')?;
        let has_address = |broker: &&Arc<klamm_cluster::Broker>| {
            let (host, port) = broker.registration.address("");
            // Clients put brackets around IPv6 addresses.
            let is_host = requested_host.trim_matches(['[', ']']) == host.trim_matches(['[', ']']);
            broker.is_live() && is_host && requested_port == port.to_string()
        };
        image.brokers().find(has_address).map(|broker| broker.registration.id)
    }

    /// Returns this broker's registered host and port, at which other brokers and their clients reach it.
    fn own_address(&self) -> Option<(String, u16)> {
        let image = self.broker.local_shards.image.load();
        let own = image.brokers().find(|broker| broker.registration.id == self.broker.config.id)?;
        let (host, port) = own.registration.address("");
        Some((host.to_owned(), port))
    }
}

#[async_trait]
impl Net for InProcessNet {
    async fn listen(&self, _: &str) -> io::Result<Box<dyn Listening>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        let to = self.broker_id_at_address(address).ok_or(io::ErrorKind::AddrNotAvailable)?;
        let (client_end, server_end) = duplex(BUFFER_BYTES);
        let listener = Listener { advertised: self.own_address(), ..Listener::default() };
        let endpoint = Endpoint { listener: Arc::new(listener), local: INTERNAL_ADDRESS };
        let server = ServerConnection {
            broker: Arc::clone(&self.broker),
            principal: self.principal.clone(),
            from: self.from,
            endpoint,
            to,
        };
        tokio::spawn(server.serve(server_end));
        Ok(Box::new(ClientConnection(client_end)))
    }
}

/// The server side of an in-process connection.
struct ServerConnection {
    broker: Arc<Broker>,
    principal: Principal,
    from: SocketAddr,
    endpoint: Endpoint,
    to: BrokerId,
}

impl ServerConnection {
    /// Serves requests until the client disconnects, or a request closes the connection.
    async fn serve(self, stream: DuplexStream) {
        let (mut reader, writer) = split(stream);
        let (frames, requests) = mpsc::channel(1);
        let (is_reading, closed) = oneshot::channel();
        let reading = async move {
            let _is_reading = is_reading;
            while let Ok(length) = reader.read_u32().await {
                let mut frame = vec![0; length as usize];
                if reader.read_exact(&mut frame).await.is_err() || frames.send(frame.into()).await.is_err() {
                    return;
                }
            }
        };
        tokio::join!(reading, self.handle_requests(requests, closed, writer));
    }

    /// Handles requests and writes their responses in request order. Requests that may overlap run concurrently, as on a TCP connection.
    /// `closed` resolves when the client disconnects, which cancels a fetch. Other requests may make changes, so they run to completion.
    async fn handle_requests(
        self,
        mut requests: mpsc::Receiver<Bytes>,
        mut closed: oneshot::Receiver<()>,
        mut writer: WriteHalf<DuplexStream>,
    ) {
        let Endpoint { listener, local } = self.endpoint.clone();
        let mut session = Session::open(Arc::clone(&self.broker), listener, local, self.from)
            .with_principal(self.principal.clone());
        let mut in_flight = FuturesOrdered::new();
        loop {
            let action = tokio::select! { biased;
                            Some(action) = in_flight.next() => action,
                            frame = requests.recv(), if in_flight.len() < IN_FLIGHT_MAX => {
                                let Some(frame) = frame else { break };
                                if self.to != self.broker.config.id {
                                    self.forward_to_peer(frame).await
                                } else {
                                    let is_fetch = frame.starts_with(&(ApiKey::Fetch as i16).to_be_bytes());
            let (overlaps, action) = session.call(frame);
                                    if overlaps {
                                        in_flight.push_back(action);
                                        continue;
                                    }
                                    while let Some(earlier) = in_flight.next().await {
                                        if write(&mut writer, earlier).await.is_err() {
                                            return;
                                        }
                                    }
                                    tokio::select! { biased;
                                        action = action => action,
                                        _ = &mut closed, if is_fetch => return,
                                    }
                                }
                            }
                        };
            if write(&mut writer, action).await.is_err() {
                return;
            }
        }
        while let Some(action) = in_flight.next().await {
            if write(&mut writer, action).await.is_err() {
                return;
            }
        }
    }

    async fn forward_to_peer(&self, frame: Bytes) -> ResponseAction {
        let Some(peers) = self.broker.local_shards.peers() else {
            return ResponseAction::Close("there is no other broker".to_owned());
        };
        let request = ForwardedRequest {
            principal: self.principal.clone(),
            listener: self.endpoint.listener.name.clone(),
            local: self.endpoint.local,
            peer: self.from,
            frame,
        };
        let response =
            peers.forward_to_broker(&self.broker.local_shards.image.load(), self.to, &request).await;
        response.unwrap_or_else(|error| ResponseAction::Close(error.to_string()))
    }
}

/// Writes a response to the client. Returns an error if the write fails or the action is to close the connection.
async fn write(writer: &mut WriteHalf<DuplexStream>, action: ResponseAction) -> io::Result<()> {
    match action {
        ResponseAction::Frame(segments) => {
            for segment in segments {
                writer.write_all(&segment).await?;
            }
            Ok(())
        }
        ResponseAction::Nothing => Ok(()),
        ResponseAction::Close(_) => Err(io::ErrorKind::ConnectionAborted.into()),
    }
}

/// The client side of an in-process connection.
struct ClientConnection(DuplexStream);

impl AsyncRead for ClientConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for ClientConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

impl Connection for ClientConnection {
    fn local_address(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
