//! SaslAuthenticate v0-2 (KIP-152, KIP-368): carries one token of the SASL exchange that authenticates a client.

use klamm_protocol::{ErrorCode, SaslAuthenticateRequest, SaslAuthenticateResponse};

use crate::{
    AccessService,
    auth::sasl::{FAILED_LOGIN_DELAY, SaslError},
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AccessService>,
    request: SaslAuthenticateRequest<'a>,
) -> Result<SaslAuthenticateResponse<'a>, NoResponse> {
    let listener = &incoming.endpoint.listener;
    let outcome = incoming.login.step(incoming.service, listener, incoming.peer, &request.auth_bytes).await;
    let (error_code, message) = match outcome {
        Ok(step) => {
            return Ok(SaslAuthenticateResponse {
                auth_bytes: step.token.unwrap_or_default().into(),
                session_lifetime_ms: step.lifetime_ms,
                ..Default::default()
            });
        }
        Err(SaslError::IllegalState(message)) => (ErrorCode::ILLEGAL_SASL_STATE, message.to_owned()),
        // Clients give up after SASL_AUTHENTICATION_FAILED, but retry after a closed connection.
        Err(SaslError::Kerberos(error)) if error.is_transient() => {
            return Err(NoResponse::Close(error.to_string()));
        }
        Err(error @ SaslError::KeysUnavailable) => return Err(NoResponse::Close(error.to_string())),
        Err(error) => {
            tokio::time::sleep(FAILED_LOGIN_DELAY).await;
            (ErrorCode::SASL_AUTHENTICATION_FAILED, error.to_string())
        }
    };
    Ok(SaslAuthenticateResponse { error_code, error_message: Some(message.into()), ..Default::default() })
}
