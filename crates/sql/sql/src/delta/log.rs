//! The persisted format of the commits that Klamm writes into a table's Delta log.
//!
//! The first line is `commitInfo`. In the commits of a transaction that changes several objects, it has the field `klammTransaction`, which
//! other engines ignore. Backups read it too (`crates/tools/backup/src/tables.rs`).

use std::collections::BTreeMap;

use bytes::Bytes;
use datafusion::object_store::path::Path;
use deltalake_core::kernel::Action;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const MARK_FIELD: &str = "klammTransaction";

/// The part that a Delta commit has in a transaction that changes several objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TransactionMark {
    /// An empty commit, which reserves the next version for the commit record with this id.
    Reserves(String),
    /// The changes themselves.
    Applies {
        /// The version that the transaction writes in each of its tables, by table id.
        versions: BTreeMap<String, u64>,
        changes_catalog: bool,
    },
}

impl TransactionMark {
    pub(crate) fn of(log_entry: &[u8]) -> Option<Self> {
        let info: Value = serde_json::from_slice(log_entry.split(|byte| *byte == b'\n').next()?).ok()?;
        Self::deserialize(&info["commitInfo"][MARK_FIELD]).ok()
    }
}

/// The description of one commit.
#[derive(Default)]
pub(crate) struct CommitInfo {
    /// A random text. It makes the bytes of each commit unique, by which a repeated put recognizes its own object.
    pub(crate) id: String,
    pub(crate) timestamp_ms: i64,
    pub(crate) mark: Option<TransactionMark>,
}

impl CommitInfo {
    pub(crate) fn log_entry(&self, actions: impl IntoIterator<Item = Action>) -> Bytes {
        let mut info = json!({
            "timestamp": self.timestamp_ms,
            "operation": "WRITE",
            "operationParameters": {},
            "engineInfo": "Klamm",
            "txnId": self.id,
        });
        if let Some(mark) = &self.mark {
            info[MARK_FIELD] = json!(mark);
        }
        let actions = actions.into_iter().map(|action| json!(action).to_string());
        [json!({"commitInfo": info}).to_string()]
            .into_iter()
            .chain(actions)
            .collect::<Vec<_>>()
            .join("\n")
            .into()
    }
}

/// Returns the path of a commit, from the root of the store.
pub(crate) fn commit_path(table_id: &str, version: u64) -> Path {
    format!("{table_id}/_delta_log/{version:020}.json").into()
}

#[cfg(test)]
#[test]
fn marks_keep_their_format() {
    let applies =
        TransactionMark::Applies { versions: [("t-1".to_owned(), 7)].into(), changes_catalog: false };
    for (mark, text) in [
        (TransactionMark::Reserves("ab".to_owned()), r#"{"reserves":"ab"}"#),
        (applies, r#"{"applies":{"versions":{"t-1":7},"changes_catalog":false}}"#),
    ] {
        assert_eq!(serde_json::to_string(&mark).unwrap(), text);
        let info = CommitInfo { mark: Some(mark), ..CommitInfo::default() };
        assert_eq!(TransactionMark::of(&info.log_entry([])), info.mark);
    }
}
