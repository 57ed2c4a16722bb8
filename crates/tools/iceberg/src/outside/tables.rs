//! Creates, renames and updates the tables of an outside catalog.

use std::time::Duration;

use klamm_http_client::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{OutsideCatalog, PublishError, diff, encode};

/// The property by which Klamm recognizes a table that it has created.
const ID_PROPERTY: &str = "klamm.table-id";
/// An update that is far behind continues after the next round.
const UPDATE_TIME_MAX: Duration = Duration::from_secs(5);

/// A table's name in the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identifier {
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl Identifier {
    fn to_json(&self) -> Value {
        json!({"namespace": [self.namespace], "name": self.name})
    }

    fn tables_path(&self) -> String {
        format!("namespaces/{}/tables", encode(&self.namespace))
    }

    fn path(&self) -> String {
        format!("{}/{}", self.tables_path(), encode(&self.name))
    }

    fn conflict(&self, conflict: diff::Conflict) -> PublishError {
        PublishError::Conflict { table: format!("{}.{}", self.namespace, self.name), conflict }
    }
}

/// The table that Klamm wants in the catalog.
pub(crate) struct Wanted<'a> {
    pub(crate) identifier: &'a Identifier,
    /// The name that the table had before.
    pub(crate) earlier: Option<&'a Identifier>,
    /// The value of [`ID_PROPERTY`].
    pub(crate) id: &'a str,
    /// The location to propose.
    pub(crate) location: &'a str,
    /// Klamm's own metadata.
    pub(crate) source: &'a Value,
}

/// How far an update has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Updated {
    Current,
    /// Its time was over.
    Behind,
    /// Another engine's commit has used the sequence number of the current snapshot, or rewritten its files.
    NeedsNewSnapshot,
}

fn metadata_of(mut response: Value, operation: &'static str) -> Result<Value, PublishError> {
    response
        .get_mut("metadata")
        .filter(|metadata| metadata.is_object())
        .map(Value::take)
        .ok_or(PublishError::Malformed(operation))
}

impl OutsideCatalog {
    /// Returns the metadata of the wanted table, after creating or renaming it if it is missing.
    #[klamm_env::boxed]
    pub(crate) async fn find_or_create(&self, wanted: &Wanted<'_>) -> Result<Value, PublishError> {
        // Earlier releases gave the catalog their own UUID.
        let is_ours =
            |table: &Value| table["properties"][ID_PROPERTY] == wanted.id || table["table-uuid"] == wanted.id;
        if let Some(table) = self.load(wanted.identifier).await? {
            return Some(table)
                .filter(is_ours)
                .ok_or_else(|| wanted.identifier.conflict(diff::Conflict::OtherTable));
        }
        match self
            .call(
                "createNamespace",
                "namespaces",
                Some(json!({"namespace": [wanted.identifier.namespace], "properties": {}})),
                false,
            )
            .await
        {
            // A principal that may not create namespaces can still use an existing one.
            Ok(_)
            | Err(PublishError::Refused { status: StatusCode::CONFLICT | StatusCode::FORBIDDEN, .. }) => {}
            Err(error) => return Err(error),
        }
        if let Some(earlier) = wanted.earlier.filter(|earlier| *earlier != wanted.identifier)
            && let Some(table) = self.load(earlier).await?.filter(is_ours)
        {
            let names = json!({"source": earlier.to_json(), "destination": wanted.identifier.to_json()});
            return self.call("renameTable", "tables/rename", Some(names), false).await.map(|_| table);
        }
        self.create(wanted).await
    }

    async fn load(&self, identifier: &Identifier) -> Result<Option<Value>, PublishError> {
        match self.call("loadTable", &identifier.path(), None, false).await {
            Err(PublishError::Refused { status: StatusCode::NOT_FOUND, operation: "loadTable", .. }) => {
                Ok(None)
            }
            response => metadata_of(response?, "loadTable").map(Some),
        }
    }

    /// Some catalogs need a location, some ignore it, and some refuse it.
    async fn create(&self, wanted: &Wanted<'_>) -> Result<Value, PublishError> {
        let mut request = json!({
            "name": wanted.identifier.name,
            "location": wanted.location,
            "schema": diff::first_schema(wanted.source),
            "partition-spec": wanted.source["partition-specs"][0],
            "stage-create": false,
            "properties": {"format-version": "2", ID_PROPERTY: wanted.id, "write.metadata.delete-after-commit.enabled": "true"},
        });
        // S3 Tables is the only one that can delete a table's files, and this property would stop it.
        if !self.login.signs_for("s3tables") {
            request["properties"]["gc.enabled"] = json!("false");
        }
        let path = wanted.identifier.tables_path();
        let mut response = self.call("createTable", &path, Some(request.clone()), false).await;
        if let Err(PublishError::Refused { status, .. }) = &response
            && status.is_client_error()
        {
            request.as_object_mut().map(|request| request.remove("location"));
            response = self.call("createTable", &path, Some(request.clone()), false).await;
        }
        // BigLake insists on this header if it vends credentials.
        if let Err(PublishError::Refused { message, .. }) = &response
            && message.to_lowercase().contains("delegation")
        {
            response = self.call("createTable", &path, Some(request), true).await;
        }
        metadata_of(response?, "createTable")
    }

    /// Commits what `published` lacks, and replaces it by the result.
    #[klamm_env::boxed]
    pub(crate) async fn update(
        &self,
        identifier: &Identifier,
        published: &mut Value,
        source: &Value,
    ) -> Result<Updated, PublishError> {
        let (deadline, mut last) = (self.env.clock.monotonic() + UPDATE_TIME_MAX, None);
        loop {
            let commit =
                diff::next_commit(published, source).map_err(|conflict| identifier.conflict(conflict))?;
            if commit.updates.is_empty() {
                return Ok(if diff::is_current(published, source) {
                    Updated::Current
                } else {
                    Updated::NeedsNewSnapshot
                });
            } else if last.as_ref() == Some(&commit) {
                return Err(PublishError::Ignored);
            } else if self.env.clock.monotonic() > deadline {
                return Ok(Updated::Behind);
            }
            *published = self.commit(identifier, last.insert(commit)).await?;
        }
    }

    /// Removes the snapshots that `source` has expired, and that no user has named.
    pub(crate) async fn expire(
        &self,
        identifier: &Identifier,
        published: &mut Value,
        source: &Value,
    ) -> Result<(), PublishError> {
        let commit = diff::expiry(published, source);
        if !commit.updates.is_empty() {
            *published = self.commit(identifier, &commit).await?;
        }
        Ok(())
    }

    async fn commit(&self, identifier: &Identifier, commit: &diff::Commit) -> Result<Value, PublishError> {
        let body = json!({"identifier": identifier.to_json(), "requirements": commit.requirements, "updates": commit.updates});
        metadata_of(self.call("updateTable", &identifier.path(), Some(body), false).await?, "updateTable")
    }

    /// Returns the response to `loadTable` with the credentials that the catalog vends, or null if it vends none or lacks the table.
    pub(crate) async fn load_with_credentials(&self, identifier: &Identifier) -> Result<Value, PublishError> {
        match self.call("loadTable", &format!("{}?snapshots=refs", identifier.path()), None, true).await {
            Err(PublishError::Refused { status, .. }) if matches!(status.as_u16(), 400 | 403 | 404) => {
                Ok(Value::Null)
            }
            response => response,
        }
    }
}

/// Returns the manifest lists of the snapshots that only the catalog has.
pub(crate) fn other_manifest_lists(published: &Value, source: &Value) -> Vec<String> {
    diff::other_snapshots(published, source)
        .filter_map(|snapshot| Some(snapshot["manifest-list"].as_str()?.to_owned()))
        .collect()
}
