//! The start of a connection: TLS, who the client is, or the cancellation of another connection's statement.

use std::{net::SocketAddr, sync::Arc};

use klamm_broker::{Identity, Proof};
use klamm_env::Connection;
use pgwire::{
    error::PgWireResult,
    messages::{
        PgWireBackendMessage as Told, PgWireFrontendMessage as Asked,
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
    settings::{SETTINGS, unapplied},
    wire::{MESSAGE_BYTES_MAX, Wire, refusal},
};

/// This user's password is a token (OAUTHBEARER).
const TOKEN_USER: &str = "$token";

impl Server {
    /// None if the connection ends here.
    pub(crate) async fn admit(
        &self,
        connection: Box<dyn Connection>,
        peer: SocketAddr,
        cancel: &Arc<Notify>,
    ) -> PgWireResult<Option<(Wire, Identity)>> {
        let (mut wire, mut tls) = (Wire::new(connection), self.tls.as_ref());
        let startup = loop {
            match wire.input.next().await? {
                Asked::SslNegotiation(Negotiation::PostgresSsl(_)) => match tls.take() {
                    Some(acceptor) => {
                        wire.output.send(Told::SslResponse(SslResponse::Accept)).await?;
                        wire = Wire::new(acceptor.accept(wire.into_connection(), None)?);
                    }
                    None => wire.output.send(Told::SslResponse(SslResponse::Refuse)).await?,
                },
                Asked::SslNegotiation(Negotiation::PostgresGss(_)) => {
                    wire.output.send(Told::GssEncResponse(GssEncResponse::Refuse)).await?
                }
                Asked::SslNegotiation(_) => wire.input.expects.awaiting_frontend_ssl = false,
                Asked::Startup(startup) => break startup,
                Asked::CancelRequest(request) => {
                    let found = request
                        .secret_key
                        .as_i32()
                        .and_then(|secret| self.cancels.lock().get(&(request.pid, secret))?.upgrade());
                    found.inspect(|cancel| cancel.notify_waiters());
                    return Ok(None);
                }
                _ => return Ok(None),
            }
        };
        wire.input.expects.awaiting_frontend_startup = false;
        let caller = match tls {
            Some(_) => Err(refusal("28000", "this server needs TLS: connect with sslmode=verify-full")),
            None => self.identify(&mut wire, &startup, peer).await,
        };
        match caller {
            Ok(caller) => self.welcome(&mut wire, &startup, cancel).await.map(|()| Some((wire, caller))),
            Err(error) => wire.output.fail("FATAL", error).await.map(|()| None),
        }
    }

    async fn identify(&self, wire: &mut Wire, startup: &Startup, peer: SocketAddr) -> PgWireResult<Identity> {
        let unknown: Vec<_> =
            startup.parameters.keys().filter(|name| name.starts_with("_pq_.")).cloned().collect();
        if startup.protocol_number_minor != 0 || !unknown.is_empty() {
            wire.output
                .add(Told::NegotiateProtocolVersion(NegotiateProtocolVersion::new(3 << 16, unknown)))
                .await?;
        }
        let mut identity = self.broker.authenticate(Proof::None, peer).await;
        if identity.is_err() {
            wire.output.send(Told::Authentication(Authentication::CleartextPassword)).await?;
            if let (Asked::PasswordMessageFamily(message), Some(user)) =
                (wire.input.next().await?, startup.parameters.get("user"))
            {
                let password = &message.into_password()?.password;
                let proof = if user == TOKEN_USER {
                    Proof::Token(password)
                } else {
                    Proof::Password { user, password }
                };
                identity = self.broker.authenticate(proof, peer).await;
            }
        }
        identity.map_err(|error| refusal("28P01", error.to_string()))
    }

    async fn welcome(&self, wire: &mut Wire, startup: &Startup, cancel: &Arc<Notify>) -> PgWireResult<()> {
        let random = self.env.entropy.u64();
        let (id, secret) = ((random >> 33) as i32, random as i32);
        self.cancels.lock().retain(|_, cancel| cancel.strong_count() > 0);
        self.cancels.lock().insert((id, secret), Arc::downgrade(cancel));
        wire.input.bytes_max = MESSAGE_BYTES_MAX;
        wire.output.add(Told::Authentication(Authentication::Ok)).await?;
        for (name, value) in SETTINGS {
            wire.output
                .add(Told::ParameterStatus(ParameterStatus::new(name.to_owned(), value.to_owned())))
                .await?;
        }
        for (name, value) in &startup.parameters {
            if let Some(warning) = unapplied(name, value) {
                wire.output.warn(&warning).await?;
            }
        }
        wire.output.add(Told::BackendKeyData(BackendKeyData::new(id, SecretKey::I32(secret)))).await
    }
}
