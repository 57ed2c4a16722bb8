//! Pages of other sites are refused; proxies and probes are not.

use super::Fixture;
use super::rights::{routes, with_names};

#[test]
#[ignore = "needs clients: ./test main"]
fn a_login_passes_under_any_host() {
    let (broker, host) = (Fixture::secured(&[]), "host: klamm.example.com");
    let login = format!("authorization: {}", broker.token("admin").replace("Bearer ", "bearer "));
    assert_eq!(broker.http_with(&[host, &login], "GET /api/v1/cluster").0, 200);
    assert_eq!(broker.http_with(&[host], "GET /api/v1/cluster").0, 401, "a browser asks for the password");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn anonymous_callers_need_an_allowed_host() {
    let broker = Fixture::open(&[
        "http.allowed.hosts=proxy.example,.corp.example",
        "advertised.address=own.example:9092",
    ]);
    let status = |host: &str, request: &str| broker.http_with(&[&format!("host: {host}")], request).0;
    for host in ["localhost:8080", "10.0.0.7:8080", "proxy.example", "a.corp.example:443", "own.example:8080"]
    {
        assert_eq!(status(host, "GET /metrics"), 200, "{host}");
    }
    for route in routes(&broker).iter().map(String::as_str).chain(["GET /metrics"]) {
        assert_eq!(status("other.example", &with_names(route)), 403, "{route}");
    }
    for probe in ["GET /livez", "GET /startupz", "GET /readyz", "GET /stopz"] {
        assert_eq!(status("other.example", probe), 200, "{probe}");
    }
    assert!(broker.server.whole_log().contains("add it to http.allowed.hosts"));
}

#[test]
#[ignore = "needs clients: ./test main"]
fn no_change_comes_from_a_foreign_origin() {
    let broker = Fixture::secured(&[]);
    let login = format!("authorization: {}", broker.token("admin"));
    let status = |headers: &str, request: &str| {
        broker.http_with(&["host: localhost:8080", &login, headers], request).0
    };
    for (headers, expected) in [
        ("origin: http://other.example", 403),
        ("origin: null", 403),
        ("origin: http://localhost:3000", 403),
        ("sec-fetch-site: same-site", 403),
        ("origin: http://localhost:8080", 202),
        ("origin: https://localhost:8080", 202),
        ("origin: https://proxy.example\r\nsec-fetch-site: same-origin", 202),
    ] {
        assert_eq!(status(headers, "POST /api/v1/reload"), expected, "{headers}");
    }
    for route in routes(&broker).iter().filter(|route| !route.starts_with("GET")) {
        assert_eq!(status("origin: http://other.example", &with_names(route)), 403, "{route}");
    }
}
