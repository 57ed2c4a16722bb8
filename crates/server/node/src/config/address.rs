//! The syntax of addresses and of lists of listeners.

use std::net::IpAddr;

/// The listener of an address without a name.
pub(super) const NAMELESS: &str = "PLAINTEXT";

/// The names and addresses in `HOST:PORT` or `NAME://HOST:PORT,…`.
pub(super) fn entries(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let all = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    all.map(|entry| entry.split_once("://").unwrap_or((NAMELESS, entry)))
}

/// Whether a text has addresses that are good, under names that are.
pub(super) fn are_addresses(text: &str, port_min: u16) -> bool {
    let is_name = |name: &str| {
        !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.'))
    };
    let mut all = entries(text).peekable();
    all.peek().is_some()
        && all.all(|(name, address)| is_name(name) && is_address(address, port_min))
        && !text.split(',').any(|entry| entry.trim().is_empty())
}

/// Whether only this machine reaches an address.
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

/// Whether an address names no machine. Resolvers read `0` as `0.0.0.0`.
pub(super) fn is_unspecified(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    match host.trim_matches(['[', ']']).parse::<std::net::Ipv6Addr>() {
        Ok(v6) => v6.to_canonical().is_unspecified(),
        Err(_) => host.chars().all(|c| matches!(c, '0' | '.')),
    }
}
