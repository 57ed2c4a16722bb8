//! Validates the `klamm.price.*` keys. They are text, because [`super::Kind`] has no variant for fractions.

use klamm_broker::snapshot::Prices;

use super::{Config, ConfigError};

/// Keeps every estimate finite.
const PRICE_MAX: f64 = 1e6;

impl Config {
    pub(super) fn check_prices(&self) -> Result<(), ConfigError> {
        for key in Prices::KEYS {
            let value = self.get(key).unwrap_or_default();
            if !value.parse::<f64>().is_ok_and(|price| price.is_sign_positive() && price <= PRICE_MAX) {
                let expected = format!("a price in dollars from 0 to {PRICE_MAX}, such as 1.5");
                return Err(ConfigError::BadValue {
                    key,
                    value,
                    expected,
                    source: self.sources.of(key).clone(),
                });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[test]
fn rejects_invalid_prices() {
    for key in Prices::KEYS {
        for value in ["0", "0.004", "12"] {
            assert_eq!(Config::check_change(key, value), Ok(()));
        }
        for value in ["-1", "-0", "NaN", "inf", "1,5", "$5"] {
            let error = Config::check_change(key, value).unwrap_err();
            assert!(error.contains(key) && error.contains("such as 1.5"), "{error}");
        }
    }
}
