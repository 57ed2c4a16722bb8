//! Fetches and caches the signing keys (JWKS) of a token issuer. They are fetched at startup, periodically, and when a token has an unknown
//! key.

use std::{fmt, io, sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use async_trait::async_trait;
use bytes::Bytes;
use klamm_bearer::{BadToken, Bearer, KeySet, NamingRules, TokenRules};
use klamm_broker::TokenValidator;
use klamm_env::{Backoff, Env};
use tokio::{
    sync::{Notify, watch},
    task::JoinHandle,
    time::{sleep, timeout},
};
use url::Url;

use crate::{
    Config,
    config::{ConfigError, secrets::shown_url},
    http_client,
};

/// The timeout for fetching the keys.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay after a failed fetch of the keys.
const FETCH_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(10));
/// Tokens with an unknown key, which anyone can send, cause at most one refresh in this time.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// How long a login waits for a refresh.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(5);

/// The reason why the settings for OAUTHBEARER are invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IssuerError {
    #[error("sasl.enabled.mechanisms has OAUTHBEARER, which needs sasl.oauthbearer.jwks.endpoint.url")]
    MissingUrl,
    #[error("sasl.oauthbearer.jwks.endpoint.url {url}: {cause}")]
    MalformedUrl { url: String, cause: url::ParseError },
    #[error("sasl.oauthbearer.jwks.endpoint.url {url}: expected https://, http:// or file://")]
    UnsupportedScheme { url: String },
    #[error(transparent)]
    MissingIssuer(#[from] Box<ConfigError>),
}

struct JwksValidator {
    env: Env,
    rules: TokenRules,
    naming: NamingRules,
    keys: ArcSwapOption<KeySet>,
    /// Notified when a token has an unknown key, to trigger an early refresh.
    stale: Notify,
    /// The monotonic time at which the fetch of `keys` started.
    fetched_at: watch::Sender<Duration>,
}

/// A token issuer's keys, and the task that refreshes them. Dropping this stops the task.
pub(crate) struct TokenIssuer {
    validator: Arc<JwksValidator>,
    task: JoinHandle<()>,
}

impl TokenIssuer {
    /// Starts fetching the keys. Returns `None` if no JWKS URL is configured, so that no tokens are accepted.
    ///
    /// # Errors
    /// If the URL is invalid, the issuer is missing, or OAUTHBEARER was explicitly enabled without a URL.
    pub(crate) fn start(env: &Env, config: &Config) -> Result<Option<Self>, IssuerError> {
        let text = &config.sasl_oauthbearer_jwks_endpoint_url;
        if text.is_empty() {
            let default = Config::default().sasl_enabled_mechanisms;
            let list = &config.sasl_enabled_mechanisms;
            let is_enabled = list.contains("OAUTHBEARER") && *list != default;
            return if is_enabled { Err(IssuerError::MissingUrl) } else { Ok(None) };
        }
        let url =
            Url::parse(text).map_err(|cause| IssuerError::MalformedUrl { url: shown_url(text), cause })?;
        if !["http", "https", "file"].contains(&url.scheme()) {
            return Err(IssuerError::UnsupportedScheme { url: shown_url(text) });
        }
        let audiences = config.sasl_oauthbearer_expected_audience.split(',').map(str::trim);
        let audiences = audiences.filter(|name| !name.is_empty()).map(str::to_owned).collect();
        let rules = config.token_rules(config.token_issuer().map_err(Box::new)?, audiences);
        let validator = Arc::new(JwksValidator {
            env: env.clone(),
            rules,
            keys: ArcSwapOption::empty(),
            stale: Notify::new(),
            naming: config.naming_rules(),
            fetched_at: watch::Sender::default(),
        });
        let refresh = Duration::from_millis(config.sasl_oauthbearer_jwks_endpoint_refresh_ms);
        let task = tokio::spawn(refresh_keys_forever(Arc::clone(&validator), url, refresh));
        Ok(Some(Self { validator, task }))
    }

    /// Returns the validator for this issuer's tokens.
    pub(crate) fn validator(&self) -> Arc<dyn TokenValidator> {
        Arc::clone(&self.validator) as _
    }
}

impl Drop for TokenIssuer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl fmt::Debug for JwksValidator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JwksValidator").field("rules", &self.rules).finish_non_exhaustive()
    }
}

#[async_trait]
impl TokenValidator for JwksValidator {
    fn check(&self, token: &str) -> Result<Bearer, BadToken> {
        let keys = self.keys.load();
        let keys = keys.as_ref().ok_or(BadToken::KeysNotLoaded)?;
        self.naming
            .identity(&keys.access_token_claims(token, &self.rules, self.env.clock.wall_ms())?, &self.rules)
    }

    async fn check_with_current_keys(&self, token: &str) -> Result<Bearer, BadToken> {
        let (received_at, mut fetched_at) = (self.env.clock.monotonic(), self.fetched_at.subscribe());
        let checked = async {
            loop {
                let is_current = *fetched_at.borrow_and_update() > received_at;
                match self.check(token) {
                    Err(BadToken::KeysNotLoaded | BadToken::UnknownKey) if !is_current => {
                        self.stale.notify_one()
                    }
                    checked => return checked,
                }
                let _ = fetched_at.changed().await;
            }
        };
        timeout(REFRESH_WAIT_MAX, checked).await.unwrap_or(Err(BadToken::KeysNotLoaded))
    }
}

async fn refresh_keys_forever(validator: Arc<JwksValidator>, url: Url, refresh: Duration) {
    loop {
        let started_at = validator.env.clock.monotonic();
        let fetched = timeout(FETCH_TIMEOUT, fetch_jwks(&validator.env, &url)).await;
        let fetched = fetched.unwrap_or_else(|elapsed| Err(io::Error::other(elapsed)));
        let parse = if url.scheme() == "file" { KeySet::read_with_secrets } else { KeySet::read };
        let delay = match fetched.and_then(|text| parse(&text).map_err(io::Error::other)) {
            Ok(keys) => {
                if validator.keys.load().as_ref().is_none_or(|before| before.problems() != keys.problems()) {
                    for problem in keys.problems() {
                        tracing::warn!(url = %shown_url(url.as_str()), %problem, "some tokens can't be verified with this key set");
                    }
                }
                validator.keys.store(Some(Arc::new(keys)));
                validator.fetched_at.send_replace(started_at);
                refresh
            }
            Err(error) => {
                tracing::warn!(url = %shown_url(url.as_str()), %error, "can't read the token issuer's keys; trying again");
                FETCH_BACKOFF.initial()
            }
        };
        sleep(REFRESH_INTERVAL_MIN.min(delay)).await;
        let _ = timeout(delay.saturating_sub(REFRESH_INTERVAL_MIN), validator.stale.notified()).await;
    }
}

async fn fetch_jwks(env: &Env, url: &Url) -> io::Result<Bytes> {
    if url.scheme() == "file" {
        let path = url.to_file_path().map_err(|()| io::Error::other("not a valid file path"))?;
        return env
            .disk
            .read_input(&path)
            .await
            .and_then(|bytes| Ok(klamm_text_files::without_mark(bytes)?))
            .map(Bytes::from);
    }
    http_client::get(env, url).await
}
