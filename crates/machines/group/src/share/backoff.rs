//! The time for which a released record waits before its next delivery (`docs/adr/0097`).

/// A wait is lengthened by at most itself divided by this number, so that neighbouring records get the same due time and share a span.
const ROUNDING_DIVISOR: u64 = 8;

/// A share group's retry backoff. The default is none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RetryBackoff {
    /// The wait after the first delivery. It doubles with each further one. 0 turns the backoff off.
    pub initial_ms: u32,
    /// The limit of that doubling.
    pub max_ms: u32,
}

impl RetryBackoff {
    /// Returns whether records wait.
    pub fn is_on(self) -> bool {
        self.initial_ms > 0
    }

    fn delay_ms(self, deliveries: i16) -> u64 {
        let doublings = deliveries.saturating_sub(1).clamp(0, 31);
        (u64::from(self.initial_ms) << doublings).min(self.max_ms.max(self.initial_ms).into())
    }

    /// Returns the wall-clock time of the next delivery of a record that is released now, or None if it need not wait.
    pub(super) fn due_ms(self, deliveries: i16, wall_ms: i64) -> Option<i64> {
        let delay_ms = self.delay_ms(deliveries);
        let due_ms = u64::try_from(wall_ms).unwrap_or(0) + delay_ms;
        let rounded_ms = due_ms.next_multiple_of((delay_ms / ROUNDING_DIVISOR).max(1));
        self.is_on().then(|| i64::try_from(rounded_ms).unwrap_or(i64::MAX))
    }

    /// Returns the time until a waiting record is due. A record is due at once if it would wait far longer than the backoff allows,
    /// because the backoff was then lowered, or the clock was set back.
    pub(super) fn remaining_ms(self, due_ms: i64, deliveries: i16, wall_ms: i64) -> u64 {
        let remaining_ms = u64::try_from(due_ms.saturating_sub(wall_ms)).unwrap_or(0);
        if self.is_on() && remaining_ms <= 2 * self.delay_ms(deliveries) { remaining_ms } else { 0 }
    }
}
