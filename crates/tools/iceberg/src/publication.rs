//! Keeps a table's twin in an outside catalog up to date. A table without snapshots takes that twin's UUID and location.

use futures_util::future::try_join_all;
use klamm_env::busy;
use klamm_iceberg_format::metadata::TableMetadata;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    error::Result,
    folder::TableFolder,
    host::Host,
    memory::Memory,
    outside::{Identifier, OutsideCatalog, Updated, Wanted, may_have_lost_files, other_manifest_lists},
    snapshot::Change,
    table::{CONCURRENT_REQUESTS, Table, property},
};

const LINK_PROPERTY: &str = "klamm.catalog";
const KEPT_FILES: &str = "the catalog's table was renamed or dropped, so the files that it had are kept until you rebuild the table";
const DETACHED: &str = "the table was in an outside catalog, which this broker lacks; its files are kept until you set iceberg.catalog.url or rebuild the table";

/// The value of [`LINK_PROPERTY`].
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Link {
    identifier: Identifier,
    /// The table's first UUID, by which its twin is recognized.
    id: String,
    /// The location that the catalog has chosen for the files, unless that is the table's own folder.
    location: Option<String>,
    /// The UUID of the current twin.
    twin_uuid: Option<String>,
    /// An earlier twin may still exist under another name, and have the files up to this sequence number.
    kept_sequence: Option<i64>,
    /// The same for the current twin, while the broker has no outside catalog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    detached_sequence: Option<i64>,
}

/// The result of publishing a table.
#[derive(Default)]
pub(crate) struct Published {
    pub(crate) is_current: bool,
    /// True if the table has got a snapshot that the catalog can take.
    pub(crate) has_new_snapshot: bool,
    /// The manifest lists of the snapshots that only the catalog has.
    pub(crate) other_manifest_lists: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

impl Host {
    /// Returns the folder of a table's manifests and data files.
    pub(crate) fn files_folder(&self, folder: &TableFolder, metadata: &TableMetadata) -> Result<TableFolder> {
        match property(metadata, LINK_PROPERTY)? {
            // Catalogs give a location out again after its table is dropped or renamed.
            Some(Link { identifier, id, location: Some(location), .. }) => {
                self.outside_folder(&location, format!("klamm-{id}/"), &identifier)
            }
            _ => Ok(folder.clone()),
        }
    }
}

impl Table {
    /// Returns the sequence number up to which no file may be deleted.
    pub(crate) fn kept_sequence(&self) -> Result<Option<i64>> {
        Ok(property::<Link>(&self.metadata, LINK_PROPERTY)?
            .and_then(|link| link.kept_sequence.max(link.detached_sequence)))
    }

    /// Keeps the files that a twin may have, on a broker without an outside catalog. Returns a warning if there is a twin.
    #[klamm_env::boxed]
    pub(crate) async fn detach(&mut self, memory: &Memory) -> Result<Option<String>> {
        let Some(mut link) = property::<Link>(&self.metadata, LINK_PROPERTY)? else { return Ok(None) };
        if link.detached_sequence.is_none() {
            link.detached_sequence = Some(self.metadata.sequence());
            self.metadata.properties.insert(LINK_PROPERTY.to_owned(), json!(link).to_string());
            let _slot = memory.commit_slot().await;
            self.commit().await?;
        }
        Ok(Some(DETACHED.to_owned()))
    }

    /// Returns true if an outside catalog may still choose where the files go.
    pub(crate) fn awaits_location(&self) -> bool {
        self.metadata.sequence() == 0 && !self.metadata.properties.contains_key(LINK_PROPERTY)
    }

    /// Brings the twin up to the committed metadata. If it `expires`, the twin also loses the snapshots that have expired.
    /// After an error of the catalog, the table stays usable.
    #[klamm_env::boxed]
    pub(crate) async fn publish(
        &mut self,
        (host, memory): (&Host, &Memory),
        (catalog, identifier): (&OutsideCatalog, Identifier),
        expires: bool,
    ) -> Result<Published> {
        let Some(_permit) = catalog.permit().await else { return Ok(Published::default()) };
        let source: Value = busy(|| serde_json::from_slice(&self.metadata.encode()).expect("it is JSON"));
        let known: Option<Link> = property(&self.metadata, LINK_PROPERTY)?;
        let mut link = known.clone().unwrap_or_else(|| Link {
            identifier: identifier.clone(),
            id: self.metadata.table_uuid.clone(),
            location: None,
            twin_uuid: None,
            kept_sequence: None,
            detached_sequence: None,
        });
        let wanted = Wanted {
            identifier: &identifier,
            earlier: Some(&link.identifier),
            id: &link.id,
            location: &self.files_folder.location,
            source: &source,
        };
        let mut twin = catalog.find_or_create(&wanted).await?;
        let location = twin["properties"]["write.data.path"]
            .as_str()
            .or(twin["location"].as_str())
            .unwrap_or_default()
            .trim_end_matches('/')
            .to_owned();
        (link.identifier, link.detached_sequence) = (identifier, None);
        let twin_uuid = twin["table-uuid"].as_str().unwrap_or_default().to_owned();
        if link.twin_uuid.replace(twin_uuid.clone()).is_some_and(|earlier| earlier != twin_uuid) {
            link.kept_sequence = Some(self.metadata.sequence()).filter(|sequence| *sequence > 0);
        }
        let mut metadata = self.metadata.clone();
        if self.metadata.sequence() == 0 {
            link.location = Some(location.clone()).filter(|location| *location != self.folder.location);
            metadata.table_uuid = twin["table-uuid"].as_str().unwrap_or(&link.id).to_owned();
        }
        if known.as_ref() != Some(&link) {
            metadata.properties.insert(LINK_PROPERTY.to_owned(), json!(link).to_string());
            (self.files_folder, self.metadata) = (host.files_folder(&self.folder, &metadata)?, metadata);
            if link.location.is_some() {
                self.require_current_format();
            }
            let _slot = memory.commit_slot().await;
            self.commit().await?;
        }
        if may_have_lost_files(&twin, &source) {
            self.check_files_exist().await?;
        }
        let updated = catalog.update(&link.identifier, &mut twin, &source).await?;
        let mut published = Published { is_current: updated == Updated::Current, ..Published::default() };
        if location != self.files_folder.location {
            let warning = format!(
                "the files are outside the location {location:.500} that the catalog has for the table, so its credentials may not reach them"
            );
            published.warnings.push(warning);
        }
        published.warnings.extend(link.kept_sequence.map(|_| KEPT_FILES.to_owned()));
        match updated {
            Updated::Current if expires => {
                if let Err(error) = catalog.expire(&link.identifier, &mut twin, &source).await {
                    published
                        .warnings
                        .push(format!("the files of expired snapshots are kept, because {error}"));
                }
                published.other_manifest_lists = other_manifest_lists(&twin, &source);
            }
            Updated::NeedsNewSnapshot => {
                self.repeat_snapshot(memory).await?;
                published.has_new_snapshot = true;
            }
            _ => {}
        }
        Ok(published)
    }

    /// Fails unless the current snapshot is whole. It must not replace an intact one in the catalog otherwise.
    async fn check_files_exist(&self) -> Result<()> {
        let manifests = self.manifests.iter().map(|manifest| &manifest.path);
        let paths = Vec::from_iter(manifests.chain(self.files.values().map(|live| &live.file.path)));
        for paths in paths.chunks(CONCURRENT_REQUESTS) {
            try_join_all(paths.iter().map(|path| self.files_folder.get_range(path, 0..1))).await?;
        }
        Ok(())
    }

    /// Commits a snapshot that changes nothing.
    async fn repeat_snapshot(&mut self, memory: &Memory) -> Result<()> {
        let offsets =
            self.metadata.snapshots.current().and_then(|snapshot| snapshot.summary.get("klamm.offsets"));
        let offsets: Vec<_> = offsets
            .iter()
            .flat_map(|offsets| offsets.split(','))
            .filter_map(|offset| offset.parse().ok())
            .collect();
        let _slot = memory.commit_slot().await;
        self.add_snapshot(Change::default(), &offsets).await?;
        self.commit().await
    }
}
