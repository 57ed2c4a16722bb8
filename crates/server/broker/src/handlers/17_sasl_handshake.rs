//! SaslHandshake v0-1 (KIP-43, KIP-152): the client chooses a mechanism. After a v0 handshake, the client sends its SASL tokens without
//! Kafka request headers.

use klamm_protocol::{ErrorCode, SaslHandshakeRequest, SaslHandshakeResponse};

use crate::{
    AccessService,
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AccessService>,
    request: SaslHandshakeRequest<'a>,
) -> Result<SaslHandshakeResponse<'a>, NoResponse> {
    let enabled = &incoming.endpoint.listener.mechanisms;
    let (error_code, advertised) =
        match incoming.login.select_mechanism(&request.mechanism, enabled, incoming.version == 0) {
            Ok(true) => (ErrorCode::NONE, &enabled[..]),
            Ok(false) => (ErrorCode::UNSUPPORTED_SASL_MECHANISM, &enabled[..]),
            Err(_) => (ErrorCode::ILLEGAL_SASL_STATE, &[][..]),
        };
    let mechanisms = advertised.iter().map(|sasl| sasl.name().into()).collect();
    Ok(SaslHandshakeResponse { error_code, mechanisms })
}
