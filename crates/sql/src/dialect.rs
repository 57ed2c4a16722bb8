//! The extension point for the SQL dialects of other databases.

use datafusion::{error::Result, prelude::SessionContext, sql::sqlparser::ast::Statement as Ansi};

use crate::{Caller, Statement};

/// The habits of another database, whose clients connect.
pub trait Dialect: Send + Sync {
    /// Adds schemas and functions to a new session.
    ///
    /// # Errors
    /// If the session can't take them.
    fn prepare(&self, context: &SessionContext, caller: &Caller) -> Result<()>;

    /// Parses a statement. None leaves it to Klamm.
    fn parse(&self, statement: &Statement) -> Option<Ansi>;
}
