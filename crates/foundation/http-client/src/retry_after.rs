//! The `Retry-After` header (RFC 9110, section 10.2.3).

use std::time::{Duration, UNIX_EPOCH};

use http::{HeaderMap, StatusCode, header};

/// The delay that a 429 or 503 response requests, in seconds or as a date. A malformed header counts as absent.
pub(crate) fn requested_delay(status: StatusCode, headers: &HeaderMap, now_ms: i64) -> Option<Duration> {
    if status != StatusCode::TOO_MANY_REQUESTS && status != StatusCode::SERVICE_UNAVAILABLE {
        return None;
    }
    let value = headers.get(header::RETRY_AFTER)?.to_str().ok()?;
    if let Ok(seconds) = value.parse::<u64>() {
        return Some(Duration::from_secs(seconds));
    }
    let date = httpdate::parse_http_date(value).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(date.saturating_sub(Duration::from_millis(u64::try_from(now_ms).unwrap_or(0))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_seconds_and_dates() {
        for (status, value, expected_s) in [
            (429, "7", Some(7)),
            (503, "Thu, 01 Jan 1970 00:01:00 GMT", Some(50)),
            (503, "Thu, 01 Jan 1970 00:00:01 GMT", Some(0)),
            (503, "-1", None),
            (503, "soon", None),
            (500, "7", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::RETRY_AFTER, header::HeaderValue::from_static(value));
            let delay = requested_delay(StatusCode::from_u16(status).unwrap(), &headers, 10_000);
            assert_eq!(delay, expected_s.map(Duration::from_secs), "{status} {value}");
        }
    }
}
