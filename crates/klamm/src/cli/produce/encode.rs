//! The flags of `klamm produce` that choose schemas.

use clap::{Args, builder::NonEmptyStringValueParser, value_parser};
use klamm_registry_client::{Encoders, SchemaChoice};
use klamm_schema::{SchemaType, Shape, Side};

use crate::cli::{
    CliError, ConnectionArgs,
    registry::{RecordPartsArg, RegistryArgs},
    suggest,
};

/// The format and the type of each side's schema, if that side is encoded.
#[derive(Debug, Default)]
pub(super) struct RecordTypes {
    pub(super) key: Option<(SchemaType, Shape)>,
    pub(super) value: Option<(SchemaType, Shape)>,
}

/// The flags that choose the schemas with which JSON input is encoded.
#[derive(Debug, Args)]
pub(super) struct EncodeArgs {
    /// Encode JSON with a schema of the registry, in Confluent's wire format [without a word: value]
    #[arg(long, value_enum, value_name = "PART", num_args = 0..=1, default_missing_value = "value")]
    encode: Option<RecordPartsArg>,
    /// The subject of the values' schema [default: TOPIC-value]
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// The version of the values' schema [default: the latest]
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(i32).range(1..))]
    schema_version: Option<i32>,
    /// The Protobuf message of the values [default: the first]
    #[arg(long, value_name = "NAME")]
    message: Option<String>,
    /// The subject of the keys' schema [default: TOPIC-key]
    #[arg(long, value_name = "SUBJECT", value_parser = NonEmptyStringValueParser::new())]
    key_subject: Option<String>,
    /// The version of the keys' schema [default: the latest]
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(i32).range(1..))]
    key_schema_version: Option<i32>,
    /// The Protobuf message of the keys [default: the first]
    #[arg(long, value_name = "NAME")]
    key_message: Option<String>,
    #[command(flatten)]
    pub(super) registry: RegistryArgs,
}

impl EncodeArgs {
    /// Validates the flags, fetches the schemas and returns their encoders. `has_keys` is true if input lines can have a key. The
    /// types are returned only if `needs_types` is true.
    pub(super) async fn encoders(
        &self,
        topic: &str,
        has_keys: bool,
        needs_types: bool,
        remote: &ConnectionArgs,
    ) -> Result<(Encoders, RecordTypes), CliError> {
        let sides = self.encode.map_or(&[][..], RecordPartsArg::list);
        let flags_of = |side| match side {
            Side::Key => (self.key_subject.clone(), self.key_schema_version, self.key_message.clone()),
            Side::Value => (self.subject.clone(), self.schema_version, self.message.clone()),
        };
        for (side, flags) in [
            (Side::Key, "--key-subject, --key-schema-version and --key-message"),
            (Side::Value, "--subject, --schema-version and --message"),
        ] {
            if !sides.contains(&side) && flags_of(side) != (None, None, None) {
                return Err(CliError::failed(format!(
                    "{flags} need --encode {} or --encode both",
                    side.name()
                )));
            }
        }
        if sides.is_empty() && self.registry.is_given() {
            return Err(CliError::failed("--registry-url and --registry-ca need --encode"));
        }
        if sides.contains(&Side::Key) && !has_keys {
            return Err(CliError::failed(
                "the lines have no keys to encode; pass -K SEP, --json or --key-column",
            ));
        }
        let (mut encoders, mut types) = (Encoders::default(), RecordTypes::default());
        if sides.is_empty() {
            return Ok((encoders, types));
        }
        let registry = self.registry.client(remote).await?;
        for side in sides {
            let (subject, version, message) = flags_of(*side);
            let subject = subject.unwrap_or_else(|| side.subject(topic));
            let choice = SchemaChoice { subject: subject.clone(), version, message: message.clone() };
            match encoders.add(&registry, *side, choice).await {
                Err(error) if error.is_not_found() => {
                    let suggestion = suggest::subject(registry.api(), &subject).await;
                    return Err(CliError::failed(format!(
                        "{error}; `klamm schema list` shows what there is, and `klamm schema register` adds to it{suggestion}"
                    )));
                }
                added => added?,
            }
            if needs_types && let Some(found) = registry.version(&subject, version).await? {
                let shape = found.schema.shape(message.as_deref()).map_err(CliError::failed)?;
                let slot = if *side == Side::Key { &mut types.key } else { &mut types.value };
                *slot = Some((found.schema.kind(), shape));
            }
        }
        Ok((encoders, types))
    }
}
