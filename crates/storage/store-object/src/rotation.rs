//! Follows credential files that are replaced while a store is open.
//!
//! Invariant: files that can't be used never replace working credentials.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use async_trait::async_trait;
use klamm_env::{Clock as _, OsClock};
use object_store::{CredentialProvider, Result};
use parking_lot::Mutex;

use crate::{environment::read_text, error::ConfigError, refresh::Provider};

/// The shortest time between two reads of the files.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Changed files are used only if they stay the same for this long, because their writer may not have finished.
const SETTLE_TIME: Duration = Duration::from_millis(200);

type Factory<T> = Box<dyn Fn() -> Result<Provider<T>, ConfigError> + Send + Sync>;
/// The text of each file; None if it can't be read.
type Contents = Vec<Option<String>>;

/// Creates a provider with `create`, and another one whenever the files change.
pub(crate) fn follow_files<T: Send + Sync + 'static>(
    paths: Vec<PathBuf>,
    create: impl Fn() -> Result<Provider<T>, ConfigError> + Send + Sync + 'static,
) -> Result<Provider<T>, ConfigError> {
    let (contents, provider) = (read(&paths), create()?);
    if paths.is_empty() {
        return Ok(provider);
    }
    let (clock, state) =
        (OsClock::new(), Mutex::new(State { contents, provider, next_check: Duration::ZERO }));
    Ok(Arc::new(RotatingProvider { paths, create: Box::new(create), clock, state }))
}

fn read(paths: &[PathBuf]) -> Contents {
    paths.iter().map(|path| read_text(path).ok()).collect()
}

struct RotatingProvider<T> {
    paths: Vec<PathBuf>,
    create: Factory<T>,
    clock: OsClock,
    state: Mutex<State<T>>,
}

struct State<T> {
    contents: Contents,
    provider: Provider<T>,
    next_check: Duration,
}

impl<T> fmt::Debug for RotatingProvider<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RotatingProvider").finish_non_exhaustive()
    }
}

impl<T> RotatingProvider<T> {
    async fn reload_if_changed(&self) {
        let contents = klamm_env::busy(|| read(&self.paths));
        if contents == self.state.lock().contents {
            return;
        }
        tokio::time::sleep(SETTLE_TIME).await;
        let Some(created) = klamm_env::busy(|| (read(&self.paths) == contents).then(&self.create)) else {
            return;
        };
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.contents, contents) == state.contents {
            return;
        }
        match created {
            Ok(provider) => {
                state.provider = provider;
                tracing::info!("the object store's credentials were read again from their changed file");
            }
            Err(error) => {
                tracing::warn!(%error, "a changed file of credentials can't be used; the earlier ones stay in use")
            }
        }
    }
}

#[async_trait]
impl<T: Send + Sync + 'static> CredentialProvider for RotatingProvider<T> {
    type Credential = T;

    async fn get_credential(&self) -> Result<Arc<T>> {
        // Until a check has finished, each request makes its own. After an idle time, none may use credentials that have expired since.
        if self.clock.monotonic() >= self.state.lock().next_check {
            self.reload_if_changed().await;
            self.state.lock().next_check = self.clock.monotonic() + CHECK_INTERVAL;
        }
        let provider = Arc::clone(&self.state.lock().provider);
        provider.get_credential().await
    }
}
