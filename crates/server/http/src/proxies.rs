//! Finds a client's address behind the proxies of `http.trusted.proxies`.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use axum::http::HeaderMap;
use ipnet::IpNet;

/// The proxies whose `X-Forwarded-For` header is trusted.
#[derive(Debug, Clone, Default)]
pub struct TrustedProxies(Arc<[IpNet]>);

impl TrustedProxies {
    /// Parses a comma-separated list of addresses and CIDR ranges. None if an entry is neither.
    pub fn parse(list: &str) -> Option<Self> {
        let entries = list.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        let range =
            |entry: &str| entry.parse().ok().or_else(|| entry.parse::<IpAddr>().ok().map(IpNet::from));
        entries.map(range).collect::<Option<_>>().map(Self)
    }

    /// Returns the client's address. Each proxy appends the address that it saw, so the last entry that is not a trusted proxy is the
    /// client. The client may have forged the entries before that one.
    pub(crate) fn client_address(&self, peer: SocketAddr, headers: &HeaderMap) -> SocketAddr {
        let lines = headers.get_all("x-forwarded-for").into_iter().rev();
        let mut entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        let mut client = peer;
        while self.0.iter().any(|range| range.contains(&client.ip().to_canonical())) {
            let Some(address) = entries.next().and_then(parse_forwarded_address) else { break };
            client = address;
        }
        client
    }
}

fn parse_forwarded_address(entry: &[u8]) -> Option<SocketAddr> {
    let text = str::from_utf8(entry).ok()?.trim();
    text.parse().ok().or_else(|| Some(SocketAddr::new(text.trim_matches(['[', ']']).parse().ok()?, 0)))
}

#[cfg(test)]
#[test]
fn only_trusted_proxies_name_the_client() {
    let proxies = TrustedProxies::parse("10.0.0.0/8, ::1").unwrap();
    for (peer, forwarded, client) in [
        ("192.0.2.1:5", "198.51.100.1", "192.0.2.1:5"),
        ("10.0.0.1:5", "203.0.113.9, 198.51.100.1, 10.0.0.2", "198.51.100.1:0"),
        ("[::ffff:10.0.0.1]:5", "198.51.100.1:7", "198.51.100.1:7"),
        ("[::1]:5", "2001:db8::1", "[2001:db8::1]:0"),
        ("10.0.0.1:5", "198.51.100.1, unknown", "10.0.0.1:5"),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert("x-forwarded-for", forwarded.parse().unwrap());
        assert_eq!(proxies.client_address(peer.parse().unwrap(), &headers).to_string(), client);
    }
    assert!(TrustedProxies::parse("proxy.example.com").is_none());
}
