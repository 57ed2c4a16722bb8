//! The startup phase of a connection: TLS negotiation and authentication, or a request to cancel another connection's statement.

use std::{net::SocketAddr, sync::Arc};

use klamm_broker::{Identity, Proof};
use klamm_env::Connection;
use pgwire::{
    error::PgWireResult,
    messages::{
        PgWireBackendMessage as BackendMessage, PgWireFrontendMessage as FrontendMessage,
        SslNegotiationMetaMessage as Negotiation,
        response::{GssEncResponse, SslResponse},
        startup::{
            Authentication, BackendKeyData, NegotiateProtocolVersion, ParameterStatus, SecretKey, Startup,
        },
    },
};
use tokio::sync::Notify;

use crate::{
    Server,
    access_mode::AccessMode,
    settings::{self, REPORTED_SETTINGS, unapplied_warning},
    wire::{ClientConnection, MESSAGE_BYTES_MAX, user_error},
};

/// The user name whose password is treated as an OAUTHBEARER token.
const BEARER_TOKEN_USER: &str = "$token";

impl Server {
    /// Negotiates TLS and authenticates the client. Returns `None` if the connection must close, as after a cancel request or a failed
    /// login.
    pub(crate) async fn handshake_and_authenticate(
        &self,
        connection: Box<dyn Connection>,
        peer: SocketAddr,
        cancel: &Arc<Notify>,
    ) -> PgWireResult<Option<(ClientConnection, Identity, AccessMode)>> {
        let (mut wire, mut tls) = (ClientConnection::new(connection), self.tls.as_ref());
        let startup = loop {
            match wire.input.next().await? {
                FrontendMessage::SslNegotiation(Negotiation::PostgresSsl(_)) => match tls.take() {
                    Some(acceptor) => {
                        wire.output.send(BackendMessage::SslResponse(SslResponse::Accept)).await?;
                        wire = ClientConnection::new(acceptor.accept(wire.into_connection(), None)?);
                    }
                    None => wire.output.send(BackendMessage::SslResponse(SslResponse::Refuse)).await?,
                },
                FrontendMessage::SslNegotiation(Negotiation::PostgresGss(_)) => {
                    wire.output.send(BackendMessage::GssEncResponse(GssEncResponse::Refuse)).await?
                }
                FrontendMessage::SslNegotiation(_) => wire.input.decode_context.awaiting_frontend_ssl = false,
                FrontendMessage::Startup(startup) => break startup,
                FrontendMessage::CancelRequest(request) => {
                    let found = request
                        .secret_key
                        .as_i32()
                        .and_then(|secret| self.cancel_signals.lock().get(&(request.pid, secret))?.upgrade());
                    found.inspect(|cancel| cancel.notify_waiters());
                    return Ok(None);
                }
                _ => return Ok(None),
            }
        };
        wire.input.decode_context.awaiting_frontend_startup = false;
        let caller = match tls {
            Some(acceptor) if !acceptor.is_optional() => {
                Err(user_error("28000", "this server needs TLS: connect with sslmode=verify-full"))
            }
            _ => self.authenticate(&mut wire, &startup, peer).await,
        };
        match caller.and_then(|caller| Ok((caller, AccessMode::of_login(&startup.parameters)?))) {
            Ok((caller, mode)) => {
                self.complete_login(&mut wire, &startup, cancel).await.map(|()| Some((wire, caller, mode)))
            }
            Err(error) => wire.output.send_error("FATAL", error).await.map(|()| None),
        }
    }

    async fn authenticate(
        &self,
        wire: &mut ClientConnection,
        startup: &Startup,
        peer: SocketAddr,
    ) -> PgWireResult<Identity> {
        let unknown: Vec<_> =
            startup.parameters.keys().filter(|name| name.starts_with("_pq_.")).cloned().collect();
        if startup.protocol_number_minor != 0 || !unknown.is_empty() {
            wire.output
                .enqueue(BackendMessage::NegotiateProtocolVersion(NegotiateProtocolVersion::new(
                    3 << 16,
                    unknown,
                )))
                .await?;
        }
        let mut identity = self.broker.access.authenticate(Proof::None, peer).await;
        if identity.is_err() {
            wire.output.send(BackendMessage::Authentication(Authentication::CleartextPassword)).await?;
            // A client without a password disconnects.
            if let (Ok(FrontendMessage::PasswordMessageFamily(message)), Some(user)) =
                (wire.input.next().await, startup.parameters.get("user"))
            {
                let password = &message.into_password()?.password;
                let proof = if user == BEARER_TOKEN_USER {
                    Proof::Token(password)
                } else {
                    Proof::Password { user, password }
                };
                identity = self.broker.access.authenticate(proof, peer).await;
            }
        }
        identity
            .inspect_err(|error| self.broker.access.audit_missing_login(error, peer))
            .map_err(|error| user_error("28P01", error.to_string()))
    }

    async fn complete_login(
        &self,
        wire: &mut ClientConnection,
        startup: &Startup,
        cancel: &Arc<Notify>,
    ) -> PgWireResult<()> {
        let random = self.env.entropy.u64();
        let (id, secret) = ((random >> 33) as i32, random as i32);
        self.cancel_signals.lock().retain(|_, cancel| cancel.strong_count() > 0);
        self.cancel_signals.lock().insert((id, secret), Arc::downgrade(cancel));
        wire.input.bytes_max = MESSAGE_BYTES_MAX;
        wire.output.enqueue(BackendMessage::Authentication(Authentication::Ok)).await?;
        for (name, value) in REPORTED_SETTINGS {
            wire.output
                .enqueue(BackendMessage::ParameterStatus(ParameterStatus::new(
                    name.to_owned(),
                    value.to_owned(),
                )))
                .await?;
        }
        for (name, value) in settings::of_login(&startup.parameters) {
            if let Some(warning) = unapplied_warning(name, value) {
                wire.output.warn(&warning).await?;
            }
        }
        wire.output
            .enqueue(BackendMessage::BackendKeyData(BackendKeyData::new(id, SecretKey::I32(secret))))
            .await
    }
}
