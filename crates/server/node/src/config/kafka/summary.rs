//! Counts how many of Kafka's settings are applied, harmless and blocking.

use std::{collections::BTreeMap, fmt};

use super::{Fate, Translated};
use crate::config::{Config, Setting, Source};

/// The number of settings in each class. A key counts once: as blocking if any part of it blocks, else as applied if any part applies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The number of settings that take effect.
    pub applied: usize,
    /// The number of settings that have no effect, and on which no client relies.
    pub harmless: usize,
    /// The number of settings that stop a broker from starting.
    pub blocking: usize,
    /// The [`Config::caveats`] of the applied settings.
    pub caveats: Vec<String>,
}

impl Summary {
    /// Summarizes translated settings.
    pub fn of(all: &[Translated]) -> Self {
        let mut classes = BTreeMap::<&str, (bool, bool)>::new();
        // Kafka has no equivalent of `insecure`, so do not require it here.
        let mut config = Config { insecure: true, ..Config::default() };
        for one in all {
            let (blocks, applies) = classes.entry(&one.key).or_default();
            match &one.fate {
                Fate::Applies { key, value } => {
                    let setting =
                        Setting { key: key.clone(), value: value.clone(), source: Source::Flag("-c") };
                    // The translation has checked the value.
                    let _ = config.set(setting);
                    *applies = true;
                }
                Fate::Unfit { .. } => *blocks = true,
                Fate::Ignored(_) => {}
            }
        }
        let mut summary = Self { caveats: config.caveats(), ..Self::default() };
        for class in classes.into_values() {
            match class {
                (true, _) => summary.blocking += 1,
                (false, true) => summary.applied += 1,
                (false, false) => summary.harmless += 1,
            }
        }
        summary
    }
}

/// Formats one line with the counts, and one for each caveat.
impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { applied, harmless, blocking, caveats } = self;
        let all = applied + harmless + blocking;
        let noun = if all == 1 { "setting" } else { "settings" };
        write!(f, "{all} {noun}: {applied} applied, {harmless} harmless, {blocking} blocking")?;
        caveats.iter().try_for_each(|caveat| write!(f, "\nnote: {caveat}"))
    }
}
