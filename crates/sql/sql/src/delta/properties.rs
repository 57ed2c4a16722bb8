//! The persisted format of what Klamm keeps among a Delta table's properties. It changes in the same commit as the rows.
//!
//! Other engines and earlier releases ignore it. The files that they write are not indexed, and are still read correctly.

use std::collections::BTreeMap;

use datafusion::error::Result;
use deltalake_core::{
    DeltaTable, DeltaTableError,
    kernel::{Metadata, MetadataExt as _},
};
use serde::{Deserialize, Serialize};

use crate::ErrorKind;

const KEY: &str = "klamm.properties";

/// New fields need defaults.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Properties {
    /// The oldest first.
    pub(crate) indexes: Vec<Index>,
    /// SQL, by column. Only of columns that were added: the catalog has the others.
    pub(crate) defaults: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Index {
    pub(crate) name: String,
    pub(crate) columns: Vec<String>,
}

impl Properties {
    pub(crate) fn of(table: &DeltaTable) -> Result<Self> {
        let Some(text) = table.snapshot()?.metadata().configuration().get(KEY) else {
            return Ok(Self::default());
        };
        serde_json::from_str(text).map_err(|error| {
            ErrorKind::Internal.because(format!("the table property {KEY} is damaged: {error}"))
        })
    }

    /// The same metadata with these properties.
    pub(super) fn put_into(&self, metadata: Metadata) -> Result<Metadata> {
        let text = serde_json::to_string(self).expect("all keys are texts");
        Ok(metadata.add_config_key(KEY.to_owned(), text).map_err(DeltaTableError::from)?)
    }
}

#[cfg(test)]
#[test]
fn properties_keep_their_form() {
    let text = r#"{"indexes":[{"name":"i","columns":["a"]}],"defaults":{"b":"1"}}"#;
    assert_eq!(serde_json::to_string(&serde_json::from_str::<Properties>(text).unwrap()).unwrap(), text);
}
