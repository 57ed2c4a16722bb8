//! SaslAuthenticate v0-2 (KIP-152, KIP-368): carries one token of the SASL exchange that authenticates a client.

use klamm_protocol::{ErrorCode, SaslAuthenticateRequest, SaslAuthenticateResponse};

use crate::{
    auth::sasl::{FAILED_LOGIN_DELAY, SaslError},
    request::context::{Incoming, NoResponse},
};

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: SaslAuthenticateRequest<'a>,
) -> Result<SaslAuthenticateResponse<'a>, NoResponse> {
    let (error_code, message) = match incoming.login.step(
        &incoming.broker,
        &incoming.endpoint.listener,
        incoming.peer,
        &request.auth_bytes,
    ) {
        Ok(step) => {
            return Ok(SaslAuthenticateResponse {
                auth_bytes: step.token.into(),
                session_lifetime_ms: step.lifetime_ms,
                ..Default::default()
            });
        }
        Err(SaslError::IllegalState(message)) => (ErrorCode::ILLEGAL_SASL_STATE, message.to_owned()),
        Err(SaslError::Failed(message)) => {
            tokio::time::sleep(FAILED_LOGIN_DELAY).await;
            (ErrorCode::SASL_AUTHENTICATION_FAILED, message)
        }
    };
    Ok(SaslAuthenticateResponse { error_code, error_message: Some(message.into()), ..Default::default() })
}
