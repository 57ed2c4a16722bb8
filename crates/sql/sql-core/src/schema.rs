//! Table definitions that a program builds without writing SQL.

use datafusion::{
    common::plan_err,
    error::Result,
    sql::sqlparser::{dialect::GenericDialect, parser::Parser, tokenizer::Token},
};
use serde::Deserialize;

/// The name and the columns of a new table.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct TableSchema {
    /// The table's name. Its case is preserved.
    pub name: String,
    /// The columns, in order.
    pub columns: Vec<ColumnSchema>,
    /// The columns of the primary key, or empty if the table has none.
    #[serde(default)]
    pub primary_key: Vec<String>,
}

/// A column of a new table.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct ColumnSchema {
    /// The column's name. Its case is preserved.
    pub name: String,
    /// A SQL type, such as `BIGINT`, `TEXT` or `DECIMAL(10, 2)`.
    pub data_type: String,
    /// Whether the column allows NULL.
    pub nullable: bool,
}

impl TableSchema {
    /// Creates a table definition without any columns.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), columns: Vec::new(), primary_key: Vec::new() }
    }

    /// Appends a column.
    pub fn add_column(
        mut self,
        name: impl Into<String>,
        data_type: impl Into<String>,
        nullable: bool,
    ) -> Self {
        self.columns.push(ColumnSchema { name: name.into(), data_type: data_type.into(), nullable });
        self
    }

    /// Sets the columns of the primary key.
    pub fn primary_key(self, columns: &[&str]) -> Self {
        Self { primary_key: columns.iter().map(ToString::to_string).collect(), ..self }
    }

    /// Returns the `CREATE TABLE` statement for this table.
    ///
    /// # Errors
    /// If a column's type is not a SQL type.
    pub fn to_sql(&self) -> Result<String> {
        let mut parts = Vec::new();
        for ColumnSchema { name, data_type, nullable } in &self.columns {
            let mut parser = Parser::new(&GenericDialect {}).try_with_sql(data_type)?;
            let parsed = parser.parse_data_type()?;
            if parser.peek_token() != Token::EOF {
                return plan_err!(
                    "the type of column {name} is {data_type:?}; expected one such as BIGINT or TEXT"
                );
            }
            parts.push(format!("{} {parsed}{}", quoted(name), if *nullable { "" } else { " NOT NULL" }));
        }
        if !self.primary_key.is_empty() {
            let key: Vec<_> = self.primary_key.iter().map(|name| quoted(name)).collect();
            parts.push(format!("PRIMARY KEY ({})", key.join(", ")));
        }
        Ok(format!("CREATE TABLE {} ({})", quoted(&self.name), parts.join(", ")))
    }
}

/// Quotes an identifier, so that SQL uses it exactly as given.
pub fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[cfg(test)]
#[test]
fn names_and_types_cannot_inject_sql() {
    let table = TableSchema::new("T\"").add_column("id", "bigint", false).primary_key(&["id"]);
    assert_eq!(table.to_sql().unwrap(), r#"CREATE TABLE "T""" ("id" BIGINT NOT NULL, PRIMARY KEY ("id"))"#);
    assert!(table.add_column("a", "int); DROP TABLE x; --", true).to_sql().is_err());
}
