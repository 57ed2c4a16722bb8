//! The syntax of addresses and of lists of listeners.

use std::net::IpAddr;

/// The listener name of an address that has no `NAME://` prefix.
pub(super) const DEFAULT_LISTENER_NAME: &str = "PLAINTEXT";

/// Splits `HOST:PORT` or `NAME://HOST:PORT,…` into pairs of listener name and address.
pub(super) fn split_listener_list(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let all = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    all.map(|entry| entry.split_once("://").unwrap_or((DEFAULT_LISTENER_NAME, entry)))
}

/// Whether `text` is a non-empty list of valid addresses with valid listener names.
pub(super) fn is_listener_list(text: &str, port_min: u16) -> bool {
    let is_name = |name: &str| {
        !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.'))
    };
    let mut all = split_listener_list(text).peekable();
    all.peek().is_some()
        && all.all(|(name, address)| is_name(name) && is_address(address, port_min))
        && !text.split(',').any(|entry| entry.trim().is_empty())
}

/// Whether the address is a loopback address, which only this machine can reach.
pub(crate) fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

pub(super) fn is_address(text: &str, port_min: u16) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let host_ok = match bare {
        Some(v6) => v6.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
            !host.is_empty() && host.len() <= 253 && host.chars().all(good)
        }
    };
    let digits = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    host_ok && digits && port.parse::<u16>().is_ok_and(|port| port >= port_min)
}

/// Whether the address is a wildcard such as `0.0.0.0` or `[::]`. Resolvers read `0` as `0.0.0.0`.
pub(super) fn is_wildcard_address(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    match host.trim_matches(['[', ']']).parse::<std::net::Ipv6Addr>() {
        Ok(v6) => v6.to_canonical().is_unspecified(),
        Err(_) => host.chars().all(|c| matches!(c, '0' | '.')),
    }
}
