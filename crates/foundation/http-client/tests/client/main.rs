//! The client against scripted servers and proxies on loopback.

mod servers;

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use klamm_env::Env;
use klamm_http_client::{
    Client, Error, Options, ProxySettings, Request, StatusCode,
    oauth::{ClientCredentials, Grant, SecretPlacement},
};
use url::Url;

use self::servers::{HOST, Server, Step, certificates, respond};

const HOUR: Duration = Duration::from_secs(3600);
/// The header for the user `ann` with the password `p@ss`.
const PROXY_LOGIN: &str = "proxy-authorization: Basic YW5uOnBAc3M=\r\n";

fn client(options: Options) -> Client {
    Client::new(&Env::os(), options)
}

fn post() -> Request<Bytes> {
    Request::post("/a/b?c=d").body(Bytes::from_static(b"payload")).unwrap()
}

fn through(proxy: &Server) -> ProxySettings {
    let url = format!("http://ann:p%40ss@127.0.0.1:{}", proxy.port);
    ProxySettings { http: url.clone(), https: url, no_proxy: String::new() }
}

#[tokio::test]
async fn sends_the_target_unchanged_and_returns_any_status() {
    let server = Server::plain(vec![respond(404, "", "missing")]).await;
    let response = client(Options::default()).send(&server.url(), post()).await.unwrap();
    assert_eq!(response.status(), StatusCode::NOT_FOUND);
    assert_eq!(response.into_body(), "missing");
    let request = server.requests().remove(0);
    assert!(request.starts_with("POST /a/b?c=d HTTP/1.1\r\n") && request.ends_with("payload"), "{request}");
    assert!(request.contains(&format!("host: 127.0.0.1:{}\r\n", server.port)), "{request}");
    assert!(request.contains("user-agent: klamm/"), "{request}");
}

#[tokio::test]
async fn refuses_a_path_that_would_name_another_resource() {
    let server = Server::plain(Vec::new()).await;
    for path in ["/config/.", "/subjects/../versions", "/config/%2E%2e?x=1"] {
        let request = Request::put(path).body(Bytes::new()).unwrap();
        let error = client(Options::default()).send(&server.url(), request).await.unwrap_err();
        assert!(matches!(error, Error::DotSegment), "{path}: {error:?}");
    }
}

#[tokio::test]
async fn reuses_connections_only_for_the_same_origin() {
    let first = Server::plain((0..3).map(|_| respond(200, "", "first")).collect()).await;
    let second = Server::plain(vec![respond(200, "", "second")]).await;
    let client = client(Options { idle_connections_max: 2, ..Options::default() });
    for (server, body) in [(&first, "first"), (&second, "second"), (&first, "first")] {
        assert_eq!(client.send(&server.url(), post()).await.unwrap().into_body(), body);
    }
    assert_eq!(first.connections(), 1);
}

#[tokio::test]
async fn network_failures_are_transient() {
    let client = client(Options::default());
    let error = client.send(&Url::parse("http://127.0.0.1:1").unwrap(), post()).await.unwrap_err();
    assert!(error.is_connect() && error.is_transient(), "{error:?}");
    let server = Server::plain(vec![Step::Close]).await;
    let error = client.send(&server.url(), post()).await.unwrap_err();
    assert!(!error.is_connect() && error.is_transient(), "{error:?}");
}

#[tokio::test]
async fn verifies_the_server_certificate() {
    let (server, connector) = Server::tls(vec![respond(200, "", "secret")]).await;
    let distrusting = client(Options { tls: Some(certificates().1), ..Options::default() });
    let error = distrusting.send(&server.url(), post()).await.unwrap_err();
    assert!(error.is_untrusted_certificate() && !error.is_transient(), "{error:?}");
    let trusting = client(Options { tls: Some(connector), ..Options::default() });
    assert_eq!(trusting.send(&server.url(), post()).await.unwrap().into_body(), "secret");
}

#[tokio::test]
async fn plain_requests_are_forwarded_by_the_proxy() {
    let proxy = Server::plain(vec![respond(200, "", "forwarded")]).await;
    let client = client(Options { proxies: through(&proxy), ..Options::default() });
    let server = Url::parse("http://bob:hidden@unknown.test:81").unwrap();
    assert_eq!(client.send(&server, post()).await.unwrap().into_body(), "forwarded");
    let request = proxy.requests().remove(0);
    assert!(request.starts_with("POST http://unknown.test:81/a/b?c=d HTTP/1.1\r\n"), "{request}");
    assert!(request.contains(PROXY_LOGIN) && !request.contains("hidden"), "{request}");
}

#[tokio::test]
async fn tls_runs_inside_a_tunnel() {
    let (server, connector) = Server::tls(vec![respond(200, "", "secret")]).await;
    let proxy = Server::plain(vec![Step::Tunnel(server.port)]).await;
    let client = client(Options { tls: Some(connector), proxies: through(&proxy), ..Options::default() });
    let url = Url::parse(&format!("https://{HOST}:{}", server.port)).unwrap();
    assert_eq!(client.send(&url, post()).await.unwrap().into_body(), "secret");
    let connect = proxy.requests().remove(0);
    assert!(connect.starts_with(&format!("CONNECT {HOST}:{} HTTP/1.1\r\n", server.port)), "{connect}");
    assert!(connect.to_lowercase().contains(&PROXY_LOGIN.to_lowercase()), "{connect}");
    let request = server.requests().remove(0);
    assert!(request.starts_with("POST /a/") && !request.contains("proxy-authorization"), "{request}");
}

#[tokio::test]
async fn proxy_errors_lack_the_password() {
    let proxy = Server::plain(vec![respond(407, "", "denied"), respond(407, "", ""), Step::Close]).await;
    let client =
        client(Options { tls: Some(certificates().1), proxies: through(&proxy), ..Options::default() });
    let [https, http] = ["https://unknown.test", "http://unknown.test"].map(|url| Url::parse(url).unwrap());
    for (server, expected) in [
        (&https, "proxy authorization required"),
        (&http, "407 Proxy Authentication"),
        (&https, "tunnel error"),
    ] {
        let error = client.send(server, post()).await.unwrap_err();
        assert!(error.to_string().contains(expected) && !format!("{error:?}").contains("ss@"), "{error:?}");
    }
}

#[tokio::test]
async fn loopback_bypasses_the_proxy() {
    let (server, proxy) =
        (Server::plain(vec![respond(200, "", "direct")]).await, Server::plain(Vec::new()).await);
    let client = client(Options { proxies: through(&proxy), ..Options::default() });
    assert_eq!(client.send(&server.url(), post()).await.unwrap().into_body(), "direct");
    assert_eq!(proxy.connections(), 0);
}

#[tokio::test]
async fn exempt_hosts_bypass_the_proxy() {
    let server = Server::plain((0..2).map(|_| respond(200, "", "direct")).collect()).await;
    let proxy = Server::plain(vec![respond(200, "", "forwarded")]).await;
    for (no_proxy, expected) in
        [("other.test, .test", "direct"), ("*", "direct"), ("other.test", "forwarded")]
    {
        let proxies = ProxySettings { no_proxy: no_proxy.to_owned(), ..through(&proxy) };
        let client =
            klamm_http_client::builder(&certificates().1, proxies).resolve(HOST, ([127, 0, 0, 1], 0).into());
        let response = client.build().unwrap().get(format!("http://{HOST}:{}", server.port)).send().await;
        assert_eq!(response.unwrap().bytes().await.unwrap(), expected, "{no_proxy}");
    }
}

#[tokio::test]
async fn retries_after_the_requested_delay() {
    let server = Server::plain(vec![
        respond(429, "retry-after: 0\r\n", ""),
        respond(503, "retry-after: Sun, 06 Nov 1994 08:49:37 GMT\r\n", "busy"),
        respond(200, "", "done"),
    ])
    .await;
    let client = client(Options { retry_window: HOUR, ..Options::default() });
    assert_eq!(client.send(&server.url(), post()).await.unwrap().into_body(), "done");
    assert_eq!(server.requests().iter().filter(|request| request.ends_with("payload")).count(), 3);
}

#[tokio::test]
async fn retries_are_limited_in_number() {
    let server = Server::plain((0..9).map(|_| respond(429, "retry-after: 0\r\n", "")).collect()).await;
    let client = client(Options { retry_window: HOUR, ..Options::default() });
    assert_eq!(client.send(&server.url(), post()).await.unwrap().status(), StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(server.requests().len(), 4);
    client.send(&server.url(), Request::delete("/a").body(Bytes::new()).unwrap()).await.unwrap();
    assert_eq!(server.requests().len(), 5);
}

#[tokio::test]
async fn returns_the_response_if_no_retry_is_requested_within_the_deadline() {
    for (headers, delay, timeout, retry_window) in [
        ("", None, None, HOUR),
        ("retry-after: 7200\r\n", Some(2 * HOUR), None, HOUR),
        ("retry-after: 7200\r\n", Some(2 * HOUR), Some(HOUR), Duration::MAX),
    ] {
        let server = Server::plain(vec![respond(503, headers, ""), respond(200, "", "")]).await;
        let client = client(Options { timeout, retry_window, ..Options::default() });
        let response = client.send(&server.url(), post()).await.unwrap();
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(client.retry_after(&response), delay);
    }
}

#[tokio::test]
async fn the_deadline_covers_the_head_and_the_body() {
    let limit = Duration::from_millis(100);
    let client = client(Options { timeout: Some(limit), ..Options::default() });
    let unfinished = Step::Write("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\npart".to_owned());
    for script in [Vec::new(), vec![unfinished]] {
        let server = Server::plain(script).await;
        let error = client.send(&server.url(), post()).await.unwrap_err();
        assert!(matches!(error, Error::Timeout(after) if after == limit), "{error:?}");
    }
}

#[tokio::test]
async fn the_connect_timeout_covers_the_tunnel() {
    let (proxy, limit) = (Server::plain(Vec::new()).await, Duration::from_millis(100));
    let client = client(Options {
        tls: Some(certificates().1),
        proxies: through(&proxy),
        connect_timeout: Some(limit),
        ..Options::default()
    });
    let error = client.send(&Url::parse("https://unknown.test").unwrap(), post()).await.unwrap_err();
    assert!(matches!(&error, Error::Transport(cause) if cause.is_timeout()), "{error:?}");
}

#[tokio::test]
async fn refuses_an_oversized_body() {
    let server = Server::plain(vec![respond(200, "", "1234"), respond(200, "", "12345")]).await;
    let client = client(Options { response_bytes_max: 4, ..Options::default() });
    assert_eq!(client.send(&server.url(), post()).await.unwrap().into_body(), "1234");
    let error = client.send(&server.url(), post()).await.unwrap_err();
    assert!(matches!(error, Error::ResponseTooLarge { bytes_max: 4 }), "{error:?}");
}

#[tokio::test]
async fn streams_data_and_trailers_without_a_size_limit() {
    let (head, chunk) = ("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n", "x".repeat(1 << 20));
    let text = format!("{head}{:x}\r\n{chunk}\r\n0\r\nwarnings: none\r\n\r\n", chunk.len());
    let server = Server::plain(vec![Step::Write(text)]).await;
    let client = client(Options { response_bytes_max: 4, ..Options::default() });
    let mut body = client.stream(&server.url(), post()).await.unwrap().into_body();
    let (mut bytes, mut trailers) = (0, None);
    while let Some(frame) = body.frame().await.transpose().unwrap() {
        bytes += frame.data_ref().map_or(0, Bytes::len);
        trailers = frame.into_trailers().ok();
    }
    assert_eq!(bytes, chunk.len());
    assert_eq!(trailers.unwrap()["warnings"], "none");
}

#[tokio::test]
async fn get_follows_redirects_but_not_from_https_to_http() {
    let (server, connector) = Server::tls(vec![
        respond(302, "location: /moved\r\n", ""),
        respond(200, "", "document"),
        respond(302, "location: http://127.0.0.1:1/\r\n", ""),
        respond(404, "", ""),
    ])
    .await;
    let client = client(Options { tls: Some(connector), follows_redirects: true, ..Options::default() });
    let url = server.url();
    assert_eq!(client.get(&url, "*/*").await.unwrap(), "document");
    assert!(server.requests()[1].starts_with("GET /moved "));
    assert!(client.get(&url, "*/*").await.unwrap_err().to_string().contains("is not to https"));
    assert!(matches!(client.get(&url, "*/*").await, Err(Error::Status(StatusCode::NOT_FOUND))));

    let looping = Server::plain((0..9).map(|_| respond(302, "location: /\r\n", "")).collect()).await;
    assert!(client.get(&looping.url(), "*/*").await.unwrap_err().to_string().contains("too many redirects"));
}

#[tokio::test]
async fn client_credentials_are_sent_as_configured_and_never_quoted() {
    for (placement, expected) in [
        (SecretPlacement::PlainHeader, "authorization: Basic YSBiOnAvcQ==\r\n"),
        (SecretPlacement::EncodedHeader, "authorization: Basic YStiOnAlMkZx\r\n"),
        (SecretPlacement::Form, "&client_id=a+b&client_secret=p%2Fq"),
    ] {
        let server = Server::plain(vec![
            respond(
                200,
                "content-type: text/plain\r\n",
                r#"{"access_token":"t","expires_in":"600","scope":["x"]}"#,
            ),
            respond(401, "", r#"{"error":"invalid_client","error_description":"p/q"}"#),
            respond(400, "", r#"{"error":"p/q"}"#),
            respond(200, "", "p/q"),
        ])
        .await;
        let (id, secret, scope) = ("a b".to_owned(), "p/q".to_owned(), Some("x y".to_owned()));
        let tokens = ClientCredentials::new(
            &Env::os(),
            Grant { endpoint: server.url(), id, secret, scope, placement },
        );
        assert_eq!([tokens.token().await.unwrap(), tokens.token().await.unwrap()], ["t", "t"]);
        let [request] = &server.requests()[..] else { panic!("the token is not reused") };
        assert!(request.contains(expected) && request.contains("client_credentials&scope=x+y"), "{request}");
        for expected in
            ["401 Unauthorized (invalid_client)", "400 Bad Request (no OAuth error code)", "no access_token"]
        {
            tokens.invalidate().await;
            let error = tokens.token().await.unwrap_err();
            assert!(
                error.to_string().contains(expected) && !format!("{error:?}").contains("p/q"),
                "{error:?}"
            );
        }
    }
}
