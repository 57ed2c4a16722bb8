//! Validates the rules for the `log.cleaner.*` keys that their `Kind` can't express.

use super::{Config, ConfigError};

impl Config {
    pub(super) fn check_cleaner(&self) -> Result<(), ConfigError> {
        if self.log_cleaner_min_compaction_lag_ms > self.log_cleaner_max_compaction_lag_ms {
            let (min, max) = ("log.cleaner.min.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms");
            return Err(self.conflict(min, "it must not be above", max));
        }
        Ok(())
    }
}
