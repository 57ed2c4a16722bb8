//! RenewDelegationToken v1-2 (KIP-48).

use klamm_cluster::SecurityChange;
use klamm_protocol::{ErrorCode, RenewDelegationTokenRequest, RenewDelegationTokenResponse};

use crate::{
    AccessService,
    auth::delegation_tokens::{RENEWAL_PERIOD_MS, find},
    observability::audit,
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle(
    incoming: &Routed<'_, AccessService>,
    request: RenewDelegationTokenRequest<'_>,
) -> Result<RenewDelegationTokenResponse, NoResponse> {
    let renewed = async {
        let token = find(incoming, &request.hmac)?;
        let period_ms = if request.renew_period_ms < 0 { RENEWAL_PERIOD_MS } else { request.renew_period_ms };
        let expires_ms =
            incoming.service.env.clock.wall_ms().saturating_add(period_ms).min(token.max_expires_ms);
        incoming
            .service
            .alter_security(vec![SecurityChange::RenewToken { id: token.id.clone(), expires_ms }])
            .await?;
        audit::delegation_token_changed(incoming, "renewed", &token);
        Ok(expires_ms)
    };
    let renewed: Result<i64, ErrorCode> = renewed.await;
    Ok(RenewDelegationTokenResponse {
        error_code: renewed.err().unwrap_or(ErrorCode::NONE),
        expiry_timestamp_ms: renewed.unwrap_or(-1),
        ..Default::default()
    })
}
