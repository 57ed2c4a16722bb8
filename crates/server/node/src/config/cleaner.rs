//! Validates the rules for the `log.cleaner.*` keys that their `Kind` can't express.

use super::{Config, ConfigError};

/// The only key of Kafka whose value is a fraction. [`super::Kind`] is a released enum, so it can't gain a variant for fractions.
pub(crate) const CLEANABLE_RATIO_KEY: &str = "log.cleaner.min.cleanable.ratio";

impl Config {
    pub(super) fn check_cleaner(&self) -> Result<(), ConfigError> {
        let ratio = &self.log_cleaner_min_cleanable_ratio;
        if !ratio.parse::<f64>().is_ok_and(|ratio| (0.0..=1.0).contains(&ratio)) {
            return Err(ConfigError::BadValue {
                key: CLEANABLE_RATIO_KEY,
                value: ratio.clone(),
                expected: "a number from 0 to 1".to_owned(),
                source: self.sources.of(CLEANABLE_RATIO_KEY).clone(),
            });
        }
        if self.log_cleaner_min_compaction_lag_ms > self.log_cleaner_max_compaction_lag_ms {
            let (min, max) = ("log.cleaner.min.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms");
            return Err(self.conflict(min, "it must not be above", max));
        }
        Ok(())
    }
}
