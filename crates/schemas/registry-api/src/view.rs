//! A schema in a response.

use std::borrow::Cow;

use klamm_registry::{Content, Format, Registry, Version, names};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::{
    cache::schema_type,
    call::Call,
    error::{Code, Result},
    message::Response,
    query::Form,
};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct View<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<i32>,
    #[serde(serialize_with = "guid_text")]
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

impl<'a> View<'a> {
    /// A content as it appears under `id` in `context`, in the form that the request asks for.
    pub(crate) fn of_content(
        call: &Call,
        registry: &Registry,
        context: &str,
        id: i32,
        content: &'a Content,
    ) -> Result<Self> {
        let schema = match call.query.form {
            Form::Serialized if content.format == Format::Protobuf => {
                let parsed = call.parsed_unchecked(registry, content)?;
                parsed.serialized().map_or(Cow::Borrowed(&*content.text), Cow::Owned)
            }
            Form::Resolved if content.format == Format::Avro && !content.references.is_empty() => {
                return Err(
                    Code::BadRequest.with("format=resolved is not supported for a schema with references")
                );
            }
            _ => Cow::Borrowed(&*content.text),
        };
        let references = content.references.iter().map(|to| ReferenceView {
            name: &to.name,
            subject: match call.query.qualifies_references {
                true => names::qualify(context, &to.subject).into(),
                false => Cow::Borrowed(&to.subject),
            },
            version: to.version,
        });
        let raw = |json: &'a Option<String>| {
            let raw = json.as_deref().map(serde_json::from_str).transpose();
            raw.map_err(|_| Code::Store.with("a stored schema's metadata or rules are no JSON"))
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

    pub(crate) fn of_version(
        call: &Call,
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
            ..Self::of_content(call, registry, names::split(subject).0, version.id, &version.content)?
        })
    }

    /// The response with all of it, or with the bare text.
    pub(crate) fn respond(self, only_text: bool) -> Response {
        match only_text {
            true => Response { status: 200, body: self.schema.into_owned().into() },
            // Avro's and JSON Schema's texts are full of quotes, which take two bytes each.
            false => Response::json_of_about(self.schema.len() * 3 / 2 + 256, &self),
        }
    }
}

fn guid_text<S: Serializer>(guid: &klamm_registry::Guid, out: S) -> Result<S::Ok, S::Error> {
    // By hand, because the formatting machinery would be a large part of a lookup by id.
    let mut text = [b'-'; 36];
    let places = (0..text.len()).filter(|place| !matches!(place, 8 | 13 | 18 | 23));
    for (place, digit) in places.zip(guid.iter().flat_map(|byte| [byte >> 4, byte & 15])) {
        text[place] = b"0123456789abcdef"[usize::from(digit)];
    }
    out.serialize_str(&String::from_utf8_lossy(&text))
}
