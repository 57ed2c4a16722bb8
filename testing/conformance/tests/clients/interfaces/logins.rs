//! Which credentials log in, and for how long.

use klamm_testing::wait_until;

use super::wire::{OK, UNAUTHENTICATED, exchange, field};
use super::{Fixture, basic};

#[test]
#[ignore = "needs clients: ./test main"]
fn only_enabled_mechanisms_log_in() {
    const OF_LISTENER: &str = "listener.name.sasl_plaintext.sasl.enabled.mechanisms=OAUTHBEARER";
    let rows: [(&[&str], bool, bool); 4] = [
        (&["sasl.enabled.mechanisms=OAUTHBEARER"], false, true),
        (&["sasl.enabled.mechanisms=SCRAM-SHA-512"], true, false),
        (&[OF_LISTENER], false, true),
        (&[OF_LISTENER, "sasl.enabled.mechanisms=PLAIN"], true, false),
    ];
    for (settings, by_password, by_token) in rows {
        let broker = Fixture::secured(settings);
        let grpc = broker.grpc();
        for (login, works) in [(basic("admin:secret"), by_password), (broker.token("admin"), by_token)] {
            let seen =
                (broker.http(&login, "GET /api/v1/topics").0, grpc.call(&login, "ListTopics", &[]).status());
            assert_eq!(seen, if works { (200, OK) } else { (401, UNAUTHENTICATED) }, "{settings:?}: {login}");
        }
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn streams_end_with_their_token() {
    let broker = Fixture::secured(&[]).with_orders();
    // More than the flow control window, so that a stream stalls if it is not read.
    let large = format!(
        r#"POST /api/v1/topics/orders/records {{"records":[{{"value":"{}"}}]}}"#,
        "x".repeat(700_000)
    );
    for _ in 0..3 {
        broker.admin(&large);
    }
    let has_members = || !broker.admin("GET /api/v1/groups/billing").contains(r#""members":[]"#);
    // On a busy machine, a short token may expire before the streams have begun.
    for seconds in [3, 10, 40] {
        let (token, grpc, other) = (broker.token_for("admin", seconds), broker.grpc(), broker.grpc());
        let mut publishing = grpc.call(&token, "PublishStream", &field(1, "orders"));
        let idle = grpc.call(&token, "Consume", &field(1, "orders"));
        let mut stalled = other.call(&token, "Consume", &field(2, "billing"));
        if publishing.read().is_err() || stalled.read().is_err() {
            continue;
        }
        assert_eq!([publishing.status(), idle.status()], [UNAUTHENTICATED; 2]);
        wait_until("the stalled member leaves its group", || !has_members());
        assert_eq!(stalled.status(), UNAUTHENTICATED);
        assert_eq!(grpc.call(&token, "ListTopics", &[]).status(), UNAUTHENTICATED);
        assert_eq!(grpc.call(&broker.token("admin"), "ListTopics", &[]).status(), OK);
        return;
    }
    panic!("the streams never began");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn an_unfinished_request_ends_with_its_token() {
    let broker = Fixture::secured(&[]);
    let head = format!("POST /api/v1/topics HTTP/1.0\r\nauthorization: {}", broker.token_for("admin", 2));
    let request = format!("{head}\r\ncontent-type: application/json\r\ncontent-length: 9\r\n\r\n");
    let (status, body) = exchange(&broker.address("http"), &request);
    assert!(status == 401 && body.contains("expired"), "{status} {body}");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn streams_obey_the_limit_on_logins() {
    let broker = Fixture::secured(&["connections.max.reauth.ms=2000"]);
    let (grpc, login) = (broker.grpc(), basic("admin:secret"));
    // Any request may outlast so short a login.
    wait_until("the topic exists", || {
        broker.http(&login, r#"POST /api/v1/topics {"name":"orders"}"#).0 == 409
    });
    assert_eq!(grpc.call(&login, "Consume", &field(1, "orders")).status(), UNAUTHENTICATED);
    wait_until("the password logs in again", || grpc.call(&login, "ListTopics", &[]).status() == OK);
}

#[test]
#[ignore = "needs clients: ./test main"]
fn an_old_password_makes_no_further_call() {
    let broker = Fixture::secured(&[]);
    let grpc = broker.grpc();
    let status = |login: &str| grpc.call(&basic(login), "ListTopics", &[]).status();
    broker.admin(r#"PUT /api/v1/users/alice {"password":"old"}"#);
    assert_eq!(status("alice:old"), OK);
    broker.admin(r#"PUT /api/v1/users/alice {"password":"new"}"#);
    assert_eq!([status("alice:old"), status("alice:new")], [UNAUTHENTICATED, OK]);
    broker.admin("DELETE /api/v1/users/alice");
    assert_eq!(status("alice:new"), UNAUTHENTICATED);
}
