//! The rules by which earlier releases planned queries. Their materialized views keep them, because their state and their tables have the
//! resulting types and values (`docs/adr/0066`, `docs/adr/0107`).

use datafusion::{
    common::{
        config::{ConfigExtension, ConfigOptions},
        extensions_options,
    },
    prelude::SessionContext,
};

/// The rules by which a session plans its statements, oldest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rules {
    /// Up to 0.1.2: `AT TIME ZONE` only labels an instant with a zone, and a quotient or an average of decimals is cut off.
    LabelledZones,
    /// Up to 0.1.4: DataFusion's operators, functions and subqueries. A literal with a fraction is a double.
    DataFusion,
    /// The current rules.
    Postgres,
}

extensions_options! {
    /// A session whose options have this extension uses earlier rules.
    struct LegacyRules {
        /// Whether those are [`Rules::LabelledZones`].
        labels_zones: bool, default = false
    }
}

impl ConfigExtension for LegacyRules {
    const PREFIX: &'static str = "legacy";
}

impl Rules {
    /// Returns the rules of a session with these options.
    pub fn of(options: &ConfigOptions) -> Self {
        match options.extensions.get::<LegacyRules>() {
            Some(legacy) if legacy.labels_zones => Self::LabelledZones,
            Some(_) => Self::DataFusion,
            None => Self::Postgres,
        }
    }

    pub(crate) fn record_in(self, context: &SessionContext) {
        let legacy = LegacyRules { labels_zones: self == Self::LabelledZones };
        context.state_ref().write().config_mut().options_mut().extensions.insert(legacy);
    }
}
