//! Parses a call's deadline from its `grpc-timeout` header. The deadline applies until the response starts; clients cancel their streams
//! themselves.

use std::time::Duration;

/// Parses a `grpc-timeout` value, which "gRPC over HTTP2" defines as up to eight digits and a unit.
pub(crate) fn parse_grpc_timeout(header: &str) -> Option<Duration> {
    let (number, unit) = header.split_at_checked(header.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(number.parse().ok()?)
}

#[cfg(test)]
#[test]
fn parses_timeout_units() {
    let ms = ["2M", "1500m", "", "S", "-1S", "1ä"]
        .map(|header| parse_grpc_timeout(header).map(|left| left.as_millis()));
    assert_eq!(ms, [Some(120_000), Some(1500), None, None, None, None]);
}
