//! ExpireDelegationToken v1-2 (KIP-48): expires a token immediately, or after the given period.

use klamm_cluster::SecurityChange;
use klamm_protocol::{ErrorCode, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};

use crate::{
    AccessService,
    auth::delegation_tokens::find,
    observability::audit,
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle(
    incoming: &Routed<'_, AccessService>,
    request: ExpireDelegationTokenRequest<'_>,
) -> Result<ExpireDelegationTokenResponse, NoResponse> {
    let expired = async {
        let (token, now_ms) = (find(incoming, &request.hmac)?, incoming.service.env.clock.wall_ms());
        let expires_ms =
            now_ms.saturating_add(request.expiry_time_period_ms.max(0)).min(token.max_expires_ms);
        let change = match request.expiry_time_period_ms {
            ..0 => SecurityChange::RemoveToken(token.id.clone()),
            _ => SecurityChange::RenewToken { id: token.id.clone(), expires_ms },
        };
        incoming.service.alter_security(vec![change]).await?;
        audit::delegation_token_changed(incoming, "expires", &token);
        Ok(expires_ms)
    };
    let expired: Result<i64, ErrorCode> = expired.await;
    Ok(ExpireDelegationTokenResponse {
        error_code: expired.err().unwrap_or(ErrorCode::NONE),
        expiry_timestamp_ms: expired.unwrap_or(-1),
        ..Default::default()
    })
}
