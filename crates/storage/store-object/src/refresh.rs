//! Keeps a store usable while its source of credentials fails or hangs.
//!
//! Providers refresh at least four minutes before credentials expire, and fail every request while the refresh fails. The
//! credentials that they returned last are still valid then, so requests use those.

use std::{fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use klamm_env::{Backoff, Clock as _, OsClock};
use object_store::{CredentialProvider, Result};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::failure::error_summary;

/// How long credentials are used after their provider last returned them.
const STALE_CREDENTIALS_GRACE_PERIOD: Duration = Duration::from_secs(3 * 60);
/// How long a request that has valid credentials waits for newer ones.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(2);
/// The delay after a failed refresh.
const REFRESH_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(10));

pub(crate) type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// Wraps `provider` so that its last credentials are used while a refresh fails or hangs.
pub(crate) fn with_fallback<T: Send + Sync + 'static>(provider: &Provider<T>) -> Provider<T> {
    let state =
        Mutex::new(FallbackState { last: None, valid_until: Duration::ZERO, retry_at: Duration::ZERO });
    Arc::new(LastCredentialsFallback { provider: Arc::clone(provider), clock: OsClock::new(), state })
}

struct LastCredentialsFallback<T> {
    provider: Provider<T>,
    clock: OsClock,
    state: Mutex<FallbackState<T>>,
}

struct FallbackState<T> {
    last: Option<Arc<T>>,
    valid_until: Duration,
    retry_at: Duration,
}

impl<T> fmt::Debug for LastCredentialsFallback<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LastCredentialsFallback").finish_non_exhaustive()
    }
}

impl<T: Send + Sync + 'static> LastCredentialsFallback<T> {
    fn cache_credentials(&self, current: Arc<T>) -> Arc<T> {
        let mut state = self.state.lock();
        state.last = Some(Arc::clone(&current));
        state.valid_until = self.clock.monotonic() + STALE_CREDENTIALS_GRACE_PERIOD;
        current
    }
}

#[async_trait]
impl<T: Send + Sync + 'static> CredentialProvider for LastCredentialsFallback<T> {
    type Credential = T;

    async fn get_credential(&self) -> Result<Arc<T>> {
        let now = self.clock.monotonic();
        let (last, retry_at) = {
            let state = self.state.lock();
            (state.last.clone().filter(|_| now < state.valid_until), state.retry_at)
        };
        let Some(last) = last else {
            return Ok(self.cache_credentials(self.provider.get_credential().await?));
        };
        if now < retry_at {
            return Ok(last);
        }
        let provider = Arc::clone(&self.provider);
        let mut refresh = Box::pin(async move { provider.get_credential().await });
        let refreshed = timeout(REFRESH_WAIT_MAX, &mut refresh).await;
        let cause = match refreshed {
            Ok(Ok(current)) => return Ok(self.cache_credentials(current)),
            Ok(Err(error)) => error_summary(&error),
            Err(_) => {
                // Let the slow refresh finish in the background, so that it still fills the provider's cache.
                tokio::spawn(timeout(REFRESH_BACKOFF.initial(), refresh));
                "no response in time".to_owned()
            }
        };
        let mut state = self.state.lock();
        // Only the first of several concurrent requests logs the failure.
        if state.retry_at == retry_at {
            state.retry_at = self.clock.monotonic() + REFRESH_BACKOFF.initial();
            tracing::warn!(
                "the object store's credentials were not refreshed, and expire in minutes: {cause}"
            );
        }
        Ok(last)
    }
}
