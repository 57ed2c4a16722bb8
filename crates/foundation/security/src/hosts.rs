//! The host of an ACL: `*`, an IP address, or a range of addresses in CIDR notation.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::ANY;

/// Parses an address or a range. As in Kafka, a range of IPv4 addresses must not be written as IPv6.
pub(crate) fn parse(host: &str) -> Option<IpNet> {
    match host.contains('/') {
        true => host.parse::<IpNet>().ok().filter(|range| range.addr() == range.addr().to_canonical()),
        false => parse_address(host).map(IpNet::from),
    }
}

fn parse_address(text: &str) -> Option<IpAddr> {
    text.parse::<IpAddr>().ok().map(|address| address.to_canonical())
}

/// Returns whether an ACL's host covers a client's address.
pub(crate) fn matches(host: &str, client: &str) -> bool {
    host == ANY
        || host == client
        || host.contains([':', '/'])
            && parse(host).zip(parse_address(client)).is_some_and(|(range, client)| range.contains(&client))
}
