//! Makes invalid settings of streams groups harmless instead of blocking. Release 0.1.2 ignores these keys, and a file that starts it must
//! start every later release.

use super::{Fate, Translated};
use crate::config::{Config, Setting, Source};

const PREFIX: &str = "group.streams.";
const REASON: &str = "the group.streams settings are out of range or conflict, so their defaults apply; \
    `klamm -c KEY=VALUE` names the cause";

/// Ignores all of Kafka's `group.streams.*` settings, unless they are valid together with Klamm's own.
pub(super) fn ignore_if_invalid(translated: &mut [(Translated, Source)], klamm_settings: &[Setting]) {
    let is_selected = |one: &Translated| one.key.starts_with(PREFIX) && !matches!(one.fate, Fate::Ignored(_));
    let selected: Vec<_> = translated.iter_mut().filter(|(one, _)| is_selected(one)).collect();
    let mut config = Config::default();
    let is_valid = selected.iter().all(|(one, source)| {
        let Fate::Applies { key, value } = one.fate.clone() else { return false };
        config.set(Setting { key, value, source: source.clone() }).is_ok()
    });
    let mut own = klamm_settings.iter().filter(|setting| setting.key.starts_with(PREFIX));
    if !(is_valid
        && own.all(|setting| config.set(setting.clone()).is_ok())
        && config.check_streams_groups().is_ok())
    {
        for (one, _) in selected {
            one.fate = Fate::Ignored(REASON);
        }
    }
}

/// Returns true for a value of `group.coordinator.rebalance.protocols` that has `consumer`, but that Kafka refuses.
pub(super) fn is_ignored_protocol_list(value: &str) -> bool {
    let value = value.to_ascii_lowercase();
    value.split(',').any(|protocol| protocol.trim() == "consumer")
        && Config::default().change("group.coordinator.rebalance.protocols", &value).is_err()
}
