//! A TLS connection. The server's handshake runs during the first read or write, so that a slow peer does not block the accept loop.

use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use klamm_env::Connection;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::{Accept, TlsStream};

use crate::{names, refusal::HandshakeFailureLog};

/// The exporter label of the channel binding `tls-exporter` (RFC 9266).
const CHANNEL_BINDING_LABEL: &[u8] = b"EXPORTER-Channel-Binding";

type InnerConnection = Box<dyn Connection>;

/// A connection that is wrapped in TLS.
pub(crate) struct TlsConnection {
    state: HandshakeState,
    local: SocketAddr,
    peer: SocketAddr,
}

enum HandshakeState {
    Accepting(Box<Accept<InnerConnection>>, Arc<HandshakeFailureLog>),
    Open(Box<TlsStream<InnerConnection>>),
    Failed,
}

impl TlsConnection {
    pub(crate) fn accepting(
        accept: Accept<InnerConnection>,
        refusals: Arc<HandshakeFailureLog>,
        local: SocketAddr,
        peer: SocketAddr,
    ) -> Self {
        Self { state: HandshakeState::Accepting(Box::new(accept), refusals), local, peer }
    }

    pub(crate) fn open(stream: TlsStream<InnerConnection>, local: SocketAddr, peer: SocketAddr) -> Self {
        Self { state: HandshakeState::Open(Box::new(stream)), local, peer }
    }

    /// Drives the handshake to completion, and then returns the TLS stream.
    fn poll_stream(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Pin<&mut TlsStream<InnerConnection>>>> {
        if let HandshakeState::Accepting(accept, refusals) = &mut self.state {
            match ready!(Pin::new(&mut **accept).poll(cx)) {
                Ok(stream) => self.state = HandshakeState::Open(Box::new(stream.into())),
                Err(error) => {
                    let error = refusals.report(error, self.peer);
                    self.state = HandshakeState::Failed;
                    return Poll::Ready(Err(error));
                }
            }
        }
        match &mut self.state {
            HandshakeState::Open(stream) => Poll::Ready(Ok(Pin::new(&mut **stream))),
            _ => Poll::Ready(Err(io::Error::other("the TLS handshake failed"))),
        }
    }
}

impl AsyncRead for TlsConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = ready!(self.poll_stream(cx))?.poll_read(cx, buf);
        // Many clients close the socket without a TLS `close_notify`. Treat that as a normal end of stream.
        match read {
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            read => read,
        }
    }
}

impl AsyncWrite for TlsConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_stream(cx))?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_stream(cx))?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_stream(cx))?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            HandshakeState::Open(stream) => Pin::new(&mut **stream).poll_shutdown(cx),
            _ => Poll::Ready(Ok(())),
        }
    }
}

impl Connection for TlsConnection {
    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        Ok(self.peer)
    }

    fn reset_at_end(&self, on: bool) {
        match &self.state {
            HandshakeState::Accepting(accept, _) => {
                if let Some(inner) = accept.get_ref() {
                    inner.reset_at_end(on);
                }
            }
            HandshakeState::Open(stream) => stream.get_ref().0.reset_at_end(on),
            HandshakeState::Failed => {}
        }
    }

    fn peer_name(&self) -> Option<String> {
        match &self.state {
            HandshakeState::Open(stream) => names::subject(stream.get_ref().1.peer_certificates()?.first()?),
            _ => None,
        }
    }

    fn channel_binding(&self) -> Option<[u8; 32]> {
        let HandshakeState::Open(stream) = &self.state else { return None };
        let (output, label, context) = ([0; 32], CHANNEL_BINDING_LABEL, Some(&[][..]));
        let exported = match &**stream {
            TlsStream::Client(stream) => stream.get_ref().1.export_keying_material(output, label, context),
            TlsStream::Server(stream) => stream.get_ref().1.export_keying_material(output, label, context),
        };
        Some(exported.expect("the handshake is complete"))
    }
}
