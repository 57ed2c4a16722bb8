//! The deadline of a call, by its header `grpc-timeout`. It holds until the answer begins. Clients end their streams themselves.

use std::time::Duration;

/// Up to eight digits and a unit, as "gRPC over HTTP2" defines it.
pub(crate) fn time_left(header: &str) -> Option<Duration> {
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
fn units() {
    let ms =
        ["2M", "1500m", "", "S", "-1S", "1ä"].map(|header| time_left(header).map(|left| left.as_millis()));
    assert_eq!(ms, [Some(120_000), Some(1500), None, None, None, None]);
}
