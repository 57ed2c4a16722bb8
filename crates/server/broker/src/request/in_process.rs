//! A way in for programs of this process: a network on which the cluster's brokers are reached without sockets. Clients speak Kafka's protocol on it
//! as on any other, and the same handlers answer. What another broker has to answer is passed on to it.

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
    Answer, Broker, Listener, Principal, Session, cluster::calls::ForwardedRequest, request::listener::Endpoint,
};

/// Where this broker is on the network inside.
pub const INSIDE: &str = "inside:0";
/// What is under way in each direction of a connection, in bytes.
const BUFFER_BYTES: usize = 256 << 10;

/// Requests of a connection that run together.
const UNDER_WAY_MAX: usize = 64;

/// The network, for one principal.
struct Inside {
    broker: Arc<Broker>,
    principal: Principal,
    /// Where the principal is.
    from: SocketAddr,
}

impl Broker {
    /// The outside for a client in this process that acts for someone: as [`Env`] has it, but for the network. The client begins at
    /// [`INSIDE`]. `from` is where the principal is, for access control lists.
    pub fn inside(self: &Arc<Self>, principal: Principal, from: IpAddr) -> Env {
        let net = Inside { broker: Arc::clone(self), principal, from: SocketAddr::new(from, 0) };
        Env { net: Arc::new(net), ..self.env.clone() }
    }
}

impl Inside {
    /// The broker at an address, as Metadata names it.
    fn broker_at(&self, address: &str) -> Option<BrokerId> {
        if address == INSIDE {
            return Some(self.broker.config.id);
        }
        let image = self.broker.local_shards.image.load();
        let (wanted, wanted_port) = address.rsplit_once(':')?;
        let is_there = |known: &&Arc<klamm_cluster::Broker>| {
            let (host, port) = known.registration.address("");
            // Clients put brackets around IPv6 addresses.
            let is_host = wanted.trim_matches(['[', ']']) == host.trim_matches(['[', ']']);
            known.is_live() && is_host && wanted_port == port.to_string()
        };
        image.brokers().find(is_there).map(|known| known.registration.id)
    }

    /// Where other brokers and their clients find this one.
    fn own_address(&self) -> Option<(String, u16)> {
        let image = self.broker.local_shards.image.load();
        let own = image.brokers().find(|known| known.registration.id == self.broker.config.id)?;
        let (host, port) = own.registration.address("");
        Some((host.to_owned(), port))
    }
}

#[async_trait]
impl Net for Inside {
    async fn listen(&self, _: &str) -> io::Result<Box<dyn Listening>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        let to = self.broker_at(address).ok_or(io::ErrorKind::AddrNotAvailable)?;
        let (near, far) = duplex(BUFFER_BYTES);
        let listener = Listener { advertised: self.own_address(), ..Listener::default() };
        let endpoint =
            Endpoint { listener: Arc::new(listener), local: SocketAddr::from(([127, 0, 0, 1], 0)) };
        let caller = Caller {
            broker: Arc::clone(&self.broker),
            principal: self.principal.clone(),
            from: self.from,
            endpoint,
            to,
        };
        tokio::spawn(caller.serve(far));
        Ok(Box::new(Pipe(near)))
    }
}

/// The other end of a connection.
struct Caller {
    broker: Arc<Broker>,
    principal: Principal,
    from: SocketAddr,
    endpoint: Endpoint,
    to: BrokerId,
}

impl Caller {
    /// Answers until the client is gone, or an answer is that the connection ends.
    async fn serve(self, stream: DuplexStream) {
        let (mut reader, writer) = split(stream);
        let (frames, came) = mpsc::channel(1);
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
        tokio::join!(reading, self.answer(came, closed, writer));
    }

    /// Answers in the order of the requests. Those that may run together do, as on the network.
    /// `closed` ends when the client is gone, which cancels a fetch. Other requests may make changes, and run to their end.
    async fn answer(
        self,
        mut came: mpsc::Receiver<Bytes>,
        mut closed: oneshot::Receiver<()>,
        mut writer: WriteHalf<DuplexStream>,
    ) {
        let Endpoint { listener, local } = self.endpoint.clone();
        let mut session =
            Session::open(Arc::clone(&self.broker), listener, local, self.from).of(self.principal.clone());
        let mut under_way = FuturesOrdered::new();
        loop {
            let answer = tokio::select! { biased;
                            Some(answer) = under_way.next() => answer,
                            frame = came.recv(), if under_way.len() < UNDER_WAY_MAX => {
                                let Some(frame) = frame else { break };
                                if self.to != self.broker.config.id {
                                    self.pass_on(frame).await
                                } else {
                                    let is_fetch = frame.starts_with(&(ApiKey::Fetch as i16).to_be_bytes());
            let (overlaps, answer) = session.call(frame);
                                    if overlaps {
                                        under_way.push_back(answer);
                                        continue;
                                    }
                                    while let Some(earlier) = under_way.next().await {
                                        if write(&mut writer, earlier).await.is_err() {
                                            return;
                                        }
                                    }
                                    tokio::select! { biased;
                                        answer = answer => answer,
                                        _ = &mut closed, if is_fetch => return,
                                    }
                                }
                            }
                        };
            if write(&mut writer, answer).await.is_err() {
                return;
            }
        }
        while let Some(answer) = under_way.next().await {
            if write(&mut writer, answer).await.is_err() {
                return;
            }
        }
    }

    async fn pass_on(&self, frame: Bytes) -> Answer {
        let Some(others) = self.broker.local_shards.peers() else {
            return Answer::Close("there is no other broker".to_owned());
        };
        let request = ForwardedRequest {
            principal: self.principal.clone(),
            listener: self.endpoint.listener.name.clone(),
            local: self.endpoint.local,
            peer: self.from,
            frame,
        };
        let answered = others.forward_to_broker(&self.broker.local_shards.image.load(), self.to, &request).await;
        answered.unwrap_or_else(|error| Answer::Close(error.to_string()))
    }
}

/// Writes an answer. An error if the connection ends.
async fn write(writer: &mut WriteHalf<DuplexStream>, answer: Answer) -> io::Result<()> {
    match answer {
        Answer::Frame(segments) => {
            for segment in segments {
                writer.write_all(&segment).await?;
            }
            Ok(())
        }
        Answer::Nothing => Ok(()),
        Answer::Close(_) => Err(io::ErrorKind::ConnectionAborted.into()),
    }
}

/// The client's end.
struct Pipe(DuplexStream);

impl AsyncRead for Pipe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Pipe {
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

impl Connection for Pipe {
    fn local_address(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
