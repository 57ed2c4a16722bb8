//! The rules by which earlier releases planned queries. Their views keep them, so that their results stay the same, and fit their
//! stored state (`docs/adr/0066`, `docs/adr/0107`).

use datafusion::{
    common::{
        config::{ConfigExtension, ConfigOptions},
        extensions_options,
        tree_node::{Transformed, TreeNodeRecursion},
    },
    error::Result,
    logical_expr::{LogicalPlan, LogicalPlanBuilder},
    prelude::SessionContext,
};

/// The alias above the plan of a view with earlier rules. It has a space, which no table's name has.
const FORMER_VIEW: &str = "former view";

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

/// Marks the plan of a view with earlier rules, so that a statement which reads it leaves its types and casts alone.
///
/// # Errors
/// If the plan's columns have no distinct names.
pub fn mark_as_former(view: LogicalPlan) -> Result<LogicalPlan> {
    LogicalPlanBuilder::from(view).alias(FORMER_VIEW)?.build()
}

/// Rewrites the nodes of a plan and of its subqueries bottom-up, except for those of marked views.
pub(crate) fn transform_current(
    plan: LogicalPlan,
    rule: impl FnMut(LogicalPlan) -> Result<Transformed<LogicalPlan>>,
) -> Result<Transformed<LogicalPlan>> {
    let skip_former = |node| {
        let is_former =
            matches!(&node, LogicalPlan::SubqueryAlias(view) if view.alias.table() == FORMER_VIEW);
        Ok(Transformed::new(
            node,
            false,
            if is_former { TreeNodeRecursion::Jump } else { TreeNodeRecursion::Continue },
        ))
    };
    plan.transform_down_up_with_subqueries(skip_former, rule)
}
