//! The client's logins over TCP: OAUTHBEARER, and re-authentication.

use std::{
    future::ready,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use klamm::{
    Env,
    client::{Client, ErrorCode, Login, Options, TokenSource},
    embedded::{BrokerConfig, MessageBroker, NetworkConfig},
};
use klamm_security::Mechanism;
use klamm_testing::{Issuer, TempDir};
use tokio::time::{Instant, sleep};

use super::LIMIT;

const ALICE: &str = r#"{"sub":"alice","exp":9000000000}"#;
/// The lifetime of a login. A request that takes a fifth of it to reach the broker may arrive after the login has expired.
const LIFETIME: Duration = Duration::from_secs(5);

/// Starts a broker that trusts the issuer's tokens, and returns it with the client options for it.
async fn start(issuer: &Issuer, folder: &TempDir) -> (MessageBroker, Options) {
    let keys = folder.file("keys.json");
    std::fs::write(&keys, issuer.keys()).unwrap();
    let settings = [
        ("sasl.oauthbearer.jwks.endpoint.url", format!("file://{}", keys.display())),
        ("sasl.oauthbearer.expected.issuer", "me".to_owned()),
        ("sasl.oauthbearer.shared.users", "alice".to_owned()),
        ("sasl.first.user", "alice:wonderland".to_owned()),
        ("connections.max.reauth.ms", LIFETIME.as_millis().to_string()),
    ];
    let settings = settings.map(|(key, value)| (key.to_owned(), value)).into();
    let network = NetworkConfig { listen: "SASL_PLAINTEXT://127.0.0.1:0".to_owned(), http: String::new() };
    let broker = MessageBroker::new(BrokerConfig { network, settings, ..BrokerConfig::default() });
    broker.start().await.unwrap();
    let options = Options { bootstrap: vec![broker.address().await.unwrap()], ..Options::default() };
    // The broker loads the JWKS keys after it has started, so retry.
    let client = Client::new(Env::os(), options.clone()).with_token(TokenSource::fixed(issuer.token(ALICE)));
    let deadline = Instant::now() + LIMIT;
    while let Err(error) = client.topics().await {
        assert!(Instant::now() < deadline, "{error}");
        sleep(Duration::from_millis(10)).await;
    }
    (broker, options)
}

#[tokio::test]
async fn a_refused_token_is_reported_with_the_reason() {
    let (issuer, folder) = (Issuer::default(), TempDir::new());
    let (_broker, options) = start(&issuer, &folder).await;
    let expired = TokenSource::fixed(issuer.token(r#"{"sub":"alice","exp":1000}"#));
    let error = Client::new(Env::os(), options).with_token(expired).topics().await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::SASL_AUTHENTICATION_FAILED), "{error}");
    assert!(error.to_string().contains("invalid_token"), "{error}");
}

#[tokio::test]
async fn logins_are_renewed_before_they_expire() {
    let (issuer, folder) = (Issuer::default(), TempDir::new());
    let (_broker, options) = start(&issuer, &folder).await;
    let (token, issued) = (issuer.token(ALICE), Arc::new(AtomicUsize::new(0)));
    let counter = Arc::clone(&issued);
    let source = TokenSource::from_fn(move || {
        counter.fetch_add(1, Ordering::Relaxed);
        ready(Ok(token.clone()))
    });
    let (user, password) = ("alice".to_owned(), "wonderland".to_owned());
    let login = Some(Login { user, password, mechanism: Some(Mechanism::Sha256) });
    let by_password = Client::new(Env::os(), Options { login, ..options.clone() });
    let by_token = Client::new(Env::os(), options).with_token(source);
    // `topics` is not retried, so it fails if the broker closes the connection. By the third token, both first logins have expired.
    let deadline = Instant::now() + LIMIT;
    while issued.load(Ordering::Relaxed) < 3 {
        assert!(Instant::now() < deadline, "the login is not renewed");
        by_password.topics().await.unwrap();
        by_token.topics().await.unwrap();
        sleep(Duration::from_millis(10)).await;
    }
}
