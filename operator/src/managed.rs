//! Code shared by KlammTopics, KlammUsers and KlammRoles: name conflicts, the ledger of managed names, and problem reporting.

mod claims;
mod ledger;
mod problem;

pub use self::claims::{ManagedResource, managers};
pub use self::ledger::{Ledger, is_namespace_deleted};
pub use self::problem::{Problem, Reporter};
