//! The persisted format of the indexes, defaults and lengths that Klamm stores in a Delta table property. It changes in the same commit as the rows.
//!
//! Other engines and earlier releases ignore the property. The files that they write are not indexed, but are still read correctly.

use std::collections::BTreeMap;

use datafusion::error::Result;
use deltalake_core::{
    DeltaTable, DeltaTableError,
    kernel::{Metadata, MetadataExt as _},
};
use serde::{Deserialize, Serialize};

use crate::ErrorKind;

const PROPERTY_KEY: &str = "klamm.properties";

/// The JSON value of the table property `klamm.properties`. New fields need defaults.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TableProperties {
    /// The table's indexes, oldest first.
    pub(crate) indexes: Vec<Index>,
    /// The SQL text of each `DEFAULT`, by column name. It covers only columns that `ALTER TABLE` added; the catalog has the other defaults.
    pub(crate) defaults: BTreeMap<String, String>,
    /// The `n` of each `VARCHAR(n)`, by column name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) lengths: BTreeMap<String, u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Index {
    pub(crate) name: String,
    pub(crate) columns: Vec<String>,
}

impl TableProperties {
    pub(crate) fn of(table: &DeltaTable) -> Result<Self> {
        let Some(text) = table.snapshot()?.metadata().configuration().get(PROPERTY_KEY) else {
            return Ok(Self::default());
        };
        serde_json::from_str(text).map_err(|error| {
            ErrorKind::Internal.with_message(format!("the table property {PROPERTY_KEY} is damaged: {error}"))
        })
    }

    /// Returns `metadata` with these properties stored in its configuration.
    pub(super) fn store_in(&self, metadata: Metadata) -> Result<Metadata> {
        let text = serde_json::to_string(self).expect("all keys are texts");
        Ok(metadata.add_config_key(PROPERTY_KEY.to_owned(), text).map_err(DeltaTableError::from)?)
    }
}

#[cfg(test)]
#[test]
fn properties_json_round_trips() {
    let text = r#"{"indexes":[{"name":"i","columns":["a"]}],"defaults":{"b":"1"}}"#;
    assert_eq!(serde_json::to_string(&serde_json::from_str::<TableProperties>(text).unwrap()).unwrap(), text);
}
