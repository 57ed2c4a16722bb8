//! The JSON representation of a schema in responses.

use std::borrow::Cow;

use klamm_registry::{Content, Format, Registry, Version, names};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::{
    cache::schema_type,
    call::RequestContext,
    error::{Code, Result},
    message::Response,
    query::OutputFormat,
};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SchemaResponse<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<i32>,
    #[serde(serialize_with = "serialize_guid")]
    pub(crate) guid: klamm_registry::Guid,
    schema_type: &'static str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    references: Vec<ReferenceView<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule_set: Option<&'a RawValue>,
    pub(crate) schema: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ts: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) max_id: Option<i32>,
}

#[derive(Serialize)]
struct ReferenceView<'a> {
    name: &'a str,
    subject: Cow<'a, str>,
    version: i32,
}

impl<'a> SchemaResponse<'a> {
    /// Builds the response for a schema that has `id` in `context`, in the format that the request selects.
    pub(crate) fn from_content(
        call: &RequestContext,
        registry: &Registry,
        context: &str,
        id: i32,
        content: &'a Content,
    ) -> Result<Self> {
        let schema = match call.query.form {
            OutputFormat::Serialized if content.format == Format::Protobuf => {
                let parsed = call.parse_without_authorization(registry, content)?;
                parsed.serialized().map_or(Cow::Borrowed(&*content.text), Cow::Owned)
            }
            OutputFormat::Resolved if content.format == Format::Avro && !content.references.is_empty() => {
                let parsed = call.parse_authorized(registry, content)?;
                let resolved = klamm_env::busy(|| parsed.resolved());
                Cow::Owned(resolved.map_err(|error| Code::SchemaTooLarge.with(error.0))?.to_owned())
            }
            _ => Cow::Borrowed(&*content.text),
        };
        let references = content.references.iter().map(|reference| ReferenceView {
            name: &reference.name,
            subject: match call.query.qualifies_references {
                true => names::qualify(context, &reference.subject).into(),
                false => Cow::Borrowed(&reference.subject),
            },
            version: reference.version,
        });
        let raw = |json: &'a Option<String>| {
            let raw = json.as_deref().map(serde_json::from_str).transpose();
            raw.map_err(|_| Code::Store.with("a stored schema's metadata or rules are not valid JSON"))
        };
        Ok(Self {
            subject: None,
            version: None,
            id: None,
            guid: registry.imported_guid(context, id).unwrap_or_else(|| content.guid()),
            schema_type: schema_type(content.format).name(),
            references: references.collect(),
            metadata: raw(&content.metadata)?,
            rule_set: raw(&content.rule_set)?,
            schema,
            ts: None,
            deleted: None,
            max_id: None,
        })
    }

    pub(crate) fn from_version(
        call: &RequestContext,
        registry: &Registry,
        subject: &'a str,
        version: &'a Version,
    ) -> Result<Self> {
        Ok(Self {
            subject: Some(subject),
            version: Some(version.number),
            id: Some(version.id),
            ts: Some(version.created_ms),
            deleted: Some(version.deleted),
            ..Self::from_content(call, registry, names::split(subject).0, version.id, &version.content)?
        })
    }

    /// Returns the complete JSON object as the response, or just the schema's text if `only_text` is true.
    pub(crate) fn respond(self, only_text: bool) -> Response {
        match only_text {
            true => Response { status: 200, body: self.schema.into_owned().into() },
            // Reserve extra capacity: Avro and JSON Schema texts are full of quotes, and each takes two bytes when escaped.
            false => Response::json_with_capacity(self.schema.len() * 3 / 2 + 256, &self),
        }
    }
}

fn serialize_guid<S: Serializer>(guid: &klamm_registry::Guid, out: S) -> Result<S::Ok, S::Error> {
    // Format the GUID by hand, because `std::fmt` would account for a large part of the time of a lookup by id.
    let mut text = [b'-'; 36];
    let positions = (0..text.len()).filter(|position| !matches!(position, 8 | 13 | 18 | 23));
    for (position, digit) in positions.zip(guid.iter().flat_map(|byte| [byte >> 4, byte & 15])) {
        text[position] = b"0123456789abcdef"[usize::from(digit)];
    }
    out.serialize_str(&String::from_utf8_lossy(&text))
}
