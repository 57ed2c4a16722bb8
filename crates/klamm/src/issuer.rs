//! Knows the keys of whoever issues tokens. They are read at the start and now and then, and when a token has a key that is not known.

use std::{fmt, io, sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::{Request, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use klamm_bearer::{BadToken, Bearer, Keys, Rules};
use klamm_broker::Tokens;
use klamm_env::Env;
use klamm_tls::{Connector, Trust};
use tokio::{
    sync::Notify,
    task::JoinHandle,
    time::{sleep, timeout},
};
use url::Url;

use crate::Config;

/// How long keys may take to arrive.
const FETCH_MAX: Duration = Duration::from_secs(10);
/// Keys are not larger.
const BYTES_MAX: usize = 1 << 20;
/// Strangers can't have the keys read more often.
const PAUSE: Duration = Duration::from_secs(10);

struct Known {
    env: Env,
    rules: Rules,
    keys: ArcSwapOption<Keys>,
    /// There is a token with another key.
    stale: Notify,
}

/// The keys, and a task that reads them. Dropping this ends the task.
pub(crate) struct Issuer {
    known: Arc<Known>,
    task: JoinHandle<()>,
}

impl Issuer {
    /// Begins to read the keys; None if no tokens are believed.
    ///
    /// # Errors
    /// If the URL is none, or tokens were asked for without one.
    pub(crate) fn start(env: &Env, config: &Config) -> Result<Option<Self>, String> {
        let text = &config.sasl_oauthbearer_jwks_endpoint_url;
        if text.is_empty() {
            let default = Config::default().sasl_enabled_mechanisms;
            let mut lists = config.and_of_listeners().map(|of| of.sasl_enabled_mechanisms);
            let is_wanted = lists.any(|list| list.contains("OAUTHBEARER") && list != default);
            let why =
                "sasl.enabled.mechanisms has OAUTHBEARER, which needs sasl.oauthbearer.jwks.endpoint.url";
            return if is_wanted { Err(why.to_owned()) } else { Ok(None) };
        }
        let wrong = |why: String| format!("sasl.oauthbearer.jwks.endpoint.url {text}: {why}");
        let url = Url::parse(text).map_err(|error| wrong(error.to_string()))?;
        if !["http", "https", "file"].contains(&url.scheme()) {
            return Err(wrong("it begins with https://, http:// or file://".to_owned()));
        }
        let given = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        let audiences = config.sasl_oauthbearer_expected_audience.split(',').map(str::trim);
        let rules = Rules {
            issuer: given(&config.sasl_oauthbearer_expected_issuer),
            audiences: audiences.filter_map(given).collect(),
            user_claim: config.sasl_oauthbearer_sub_claim_name.clone(),
            skew_ms: config.sasl_oauthbearer_clock_skew_seconds * 1000,
        };
        let known =
            Arc::new(Known { env: env.clone(), rules, keys: ArcSwapOption::empty(), stale: Notify::new() });
        let refresh = Duration::from_millis(config.sasl_oauthbearer_jwks_endpoint_refresh_ms);
        let task = tokio::spawn(read_always(Arc::clone(&known), url, refresh));
        Ok(Some(Self { known, task }))
    }

    /// Who believes the tokens.
    pub(crate) fn tokens(&self) -> Arc<dyn Tokens> {
        Arc::clone(&self.known) as _
    }
}

impl Drop for Issuer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl fmt::Debug for Known {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Known").field("rules", &self.rules).finish_non_exhaustive()
    }
}

impl Tokens for Known {
    fn check(&self, token: &str) -> Result<Bearer, String> {
        let keys = self.keys.load();
        let keys = keys.as_ref().ok_or("the keys of whoever issues tokens are not known yet")?;
        let checked = keys.check(token, &self.rules, self.env.clock.wall_ms());
        if checked == Err(BadToken::UnknownKey) {
            self.stale.notify_one();
        }
        checked.map_err(|error| error.to_string())
    }
}

async fn read_always(known: Arc<Known>, url: Url, refresh: Duration) {
    loop {
        let fetched = timeout(FETCH_MAX, fetch(&known.env, &url)).await;
        let fetched = fetched.unwrap_or_else(|late| Err(io::Error::other(late)));
        let read = fetched.map_err(|error| error.to_string()).and_then(|text| Keys::read(&text));
        let pause = match read {
            Ok(keys) => {
                known.keys.store(Some(Arc::new(keys)));
                refresh
            }
            Err(error) => {
                tracing::warn!(%url, %error, "can't read the keys of whoever issues tokens; trying again");
                PAUSE
            }
        };
        sleep(PAUSE.min(pause)).await;
        let _ = timeout(pause.saturating_sub(PAUSE), known.stale.notified()).await;
    }
}

async fn fetch(env: &Env, url: &Url) -> io::Result<Bytes> {
    if url.scheme() == "file" {
        let path = url.to_file_path().map_err(|()| io::Error::other("it is no path"))?;
        return env.disk.read(&path).await.map(Bytes::from);
    }
    let host = url.host_str().unwrap_or_default();
    let port = url.port_or_known_default().unwrap_or_default();
    let mut stream = env.net.connect(&format!("{host}:{port}")).await?;
    if url.scheme() == "https" {
        let connector = Connector::new(Trust::System, None).map_err(io::Error::other)?;
        stream = connector.secure(stream, host.trim_matches(['[', ']'])).await?;
    }
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    let path = &url[url::Position::BeforePath..url::Position::AfterQuery];
    let request =
        Request::get(path).header(header::HOST, &url[url::Position::BeforeHost..url::Position::AfterPort]);
    let request = request.header(header::ACCEPT, "application/json").body(Empty::<Bytes>::new());
    let answer = async move {
        let answer =
            sender.send_request(request.map_err(io::Error::other)?).await.map_err(io::Error::other)?;
        if !answer.status().is_success() {
            return Err(io::Error::other(format!("the server answers {}", answer.status())));
        }
        let body = Limited::new(answer.into_body(), BYTES_MAX).collect().await.map_err(io::Error::other)?;
        Ok(body.to_bytes())
    };
    tokio::join!(connection, answer).1
}
