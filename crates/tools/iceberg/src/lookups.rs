//! Answers a converter's questions to the schema registry, with the rights of the export's owner.

use klamm_client::At;
use klamm_iceberg_format::{Lookup, Schemas};
use klamm_registry_client::{Error as RegistryError, RegistryClient};
use klamm_schema::{Mismatch, SchemaId, Side};

use crate::{
    error::{Error, Result},
    host::{ExportedTopic, Host},
    schema_wait::SchemaWait,
};

/// JSON without a schema id is tried against this many of its subject's latest versions.
const JSON_VERSIONS_MAX: usize = 32;

pub(crate) struct Lookups<'a> {
    host: &'a Host,
    topic: &'a ExportedTopic,
    registry: RegistryClient,
    schema_wait: &'a mut SchemaWait,
}

impl<'a> Lookups<'a> {
    pub(crate) fn new(host: &'a Host, topic: &'a ExportedTopic, schema_wait: &'a mut SchemaWait) -> Self {
        Self { host, topic, registry: host.owners.restrict(topic, &host.registry), schema_wait }
    }

    /// Answers a lookup for the record at this partition and offset.
    #[klamm_env::boxed]
    pub(crate) async fn answer(
        &mut self,
        lookup: Lookup,
        schemas: &mut Schemas,
        place: (i32, i64),
    ) -> Result<()> {
        let topic = self.topic;
        match lookup {
            Lookup::Subject(side) => {
                let has_subject = topic.has_record_subjects[side as usize]
                    || self
                        .host
                        .registry
                        .api()
                        .version(&side.subject(&topic.name), None, true)
                        .await?
                        .is_some();
                if !has_subject {
                    self.await_mirror(place).await?;
                }
                schemas.set_has_subject(side, has_subject);
            }
            Lookup::Schema(side, id) => {
                let schema = match self.registry.schema(&side.subject(&topic.name), id).await {
                    Ok(schema) => self.check_subject(side, id).await?.map(|()| schema),
                    Err(error) if error.is_denied() => {
                        // An owner who has just lost the whole topic pauses the export instead.
                        self.host.owners.authorize(topic).map_err(Error::Denied)?;
                        schemas.add_schema(side, id, Err(Mismatch::new(error.to_string())));
                        return Ok(());
                    }
                    Err(error @ (RegistryError::Record(_) | RegistryError::Invalid(_))) => {
                        Err(Mismatch::new(error.to_string()))
                    }
                    Err(error) => return Err(error.into()),
                };
                if schema.is_err() {
                    self.await_mirror(place).await?;
                }
                schemas.add_schema(side, id, schema);
            }
            Lookup::JsonVersions { side, needs_all } => {
                // The owner may read the topic, and so its subjects.
                let (registry, subject) = (&self.host.registry, side.subject(&topic.name));
                let versions = if needs_all {
                    registry.versions(&subject).await
                } else {
                    registry.latest(&subject).await.map(Vec::from_iter)
                };
                let versions = versions.or_else(|error| {
                    if let RegistryError::Invalid(_) = error { Ok(Vec::new()) } else { Err(error) }
                })?;
                let latest = versions
                    .into_iter()
                    .rev()
                    .take(JSON_VERSIONS_MAX)
                    .map(|version| (version.id, version.schema));
                schemas.set_json_versions(side, &Vec::from_iter(latest), needs_all);
            }
        }
        Ok(())
    }

    /// Checks that a schema is meant for this topic. Another one must not change the table.
    async fn check_subject(&self, side: Side, id: SchemaId) -> Result<Result<(), Mismatch>> {
        let (api, subject) = (self.host.registry.api(), side.subject(&self.topic.name));
        if self.topic.has_record_subjects[side as usize]
            || api.subjects_using_schema("", id).await?.contains(&subject)
        {
            return Ok(Ok(()));
        }
        // Not every registry lists a schema's subjects.
        let is_version = api.versions(&subject, true).await?.iter().any(|version| match id {
            SchemaId::Id(id) => version.id == id,
            SchemaId::Guid(guid) => version.guid == Some(guid.to_string()),
        });
        Ok(if is_version {
            Ok(())
        } else {
            Err(Mismatch::new(format!("it names schema {id}, which is no version of the subject {subject}")))
        })
    }

    /// Stops the round if a mirror may still copy the schema that this record lacks.
    async fn await_mirror(&mut self, (partition, offset): (i32, i64)) -> Result<()> {
        let now = self.host.client.env().clock.monotonic();
        if !self.topic.is_mirrored || self.schema_wait.has_waited(partition, offset, now) {
            return Ok(());
        }
        self.schema_wait.start(self.host.offsets(self.topic, At::Latest, true).await?, now);
        Err(Error::AwaitsSchema)
    }
}
