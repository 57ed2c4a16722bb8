//! Code shared by KlammTopics, KlammUsers and KlammRoles: name conflicts, the ledger of managed names, and problem reporting.

mod claims;
mod ledger;
mod problem;

pub use self::claims::{ManagedResource, managing_resource_by_name};
pub use self::ledger::{ManagedNamesLedger, is_namespace_deleted};
pub use self::problem::{NotReadyReason, StatusReporter};
