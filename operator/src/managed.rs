//! The parts that KlammTopics, KlammUsers and KlammRoles share: the claim on a name, the ledger, and the reporting of problems.

mod claims;
mod ledger;
mod problem;

pub use self::claims::{Claim, managers};
pub use self::ledger::{Ledger, is_namespace_deleted};
pub use self::problem::{Problem, Reporter};
