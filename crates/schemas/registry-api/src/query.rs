//! The query parameters of a request. Clients send the same parameters to several routes, so a route ignores those that only other routes
//! use. A parameter that no route uses is rejected, unless its value is empty or false and so has no effect.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use crate::error::{Code, Result};

/// The value of the `format` parameter, which selects whether a response contains a schema's text or a serialized Protobuf file descriptor.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum OutputFormat {
    #[default]
    Text,
    Serialized,
    /// An Avro schema with its referenced types written out. A schema of another format is returned unchanged.
    Resolved,
}

/// Why a query parameter is rejected. The message continues a sentence that names the parameter.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum InvalidParameter {
    #[error("is a number from 0")]
    Offset,
    #[error("is true or false")]
    NotBool,
    #[error("is serialized, resolved or empty")]
    Format,
    #[error("is qualified or empty")]
    ReferenceFormat,
    #[error("is a number; below 1, there is no limit")]
    Limit,
    #[error("is not supported")]
    Unsupported,
}

#[derive(Debug, Default)]
pub(crate) struct Query<'a> {
    pub(crate) default_to_global: bool,
    pub(crate) deleted: bool,
    pub(crate) deleted_as_negative: bool,
    pub(crate) deleted_only: bool,
    pub(crate) fetch_max_id: bool,
    pub(crate) force: bool,
    pub(crate) latest_only: bool,
    pub(crate) normalize: bool,
    pub(crate) permanent: bool,
    pub(crate) verbose: bool,
    pub(crate) form: OutputFormat,
    pub(crate) qualifies_references: bool,
    pub(crate) subject: Option<Cow<'a, str>>,
    pub(crate) subject_prefix: Option<Cow<'a, str>>,
    pub(crate) context_prefix: Cow<'a, str>,
    pub(crate) keys: Vec<Cow<'a, str>>,
    pub(crate) values: Vec<Cow<'a, str>>,
    offset: usize,
    limit: Option<usize>,
}

impl<'a> Query<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self> {
        let mut query = Self::default();
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = match value.contains('+') {
                true => decode(&value.replace('+', " "))?.into_owned().into(),
                false => decode(value)?,
            };
            query
                .set(name, value)
                .map_err(|error| Code::BadRequest.with(format!("the parameter '{name:.50}' {error}")))?;
        }
        Ok(query)
    }

    /// Parses and stores one parameter. The spellings with an underscore are sent by the Python client.
    fn set(&mut self, name: &str, value: Cow<'a, str>) -> Result<(), InvalidParameter> {
        let flag = || match &*value {
            text if text.eq_ignore_ascii_case("true") => Ok(true),
            text if text.eq_ignore_ascii_case("false") || text.is_empty() => Ok(false),
            _ => Err(InvalidParameter::NotBool),
        };
        match name {
            "defaultToGlobal" => self.default_to_global = flag()?,
            "deleted" => self.deleted = flag()?,
            "deletedAsNegative" => self.deleted_as_negative = flag()?,
            "deletedOnly" | "deleted_only" => self.deleted_only = flag()?,
            "fetchMaxId" => self.fetch_max_id = flag()?,
            "force" => self.force = flag()?,
            "latestOnly" => self.latest_only = flag()?,
            "normalize" => self.normalize = flag()?,
            "permanent" => self.permanent = flag()?,
            "verbose" => self.verbose = flag()?,
            // The registry has no subject aliases, so this flag is validated and ignored.
            "aliases" => _ = flag()?,
            "format" => {
                self.form = match &*value.to_ascii_lowercase() {
                    "" | "default" => OutputFormat::Text,
                    "serialized" => OutputFormat::Serialized,
                    "resolved" => OutputFormat::Resolved,
                    _ => return Err(InvalidParameter::Format),
                }
            }
            "referenceFormat" | "reference_format" => {
                self.qualifies_references = match &*value {
                    "" | "default" => false,
                    "qualified" => true,
                    _ => return Err(InvalidParameter::ReferenceFormat),
                }
            }
            "offset" => self.offset = value.parse().map_err(|_| InvalidParameter::Offset)?,
            "limit" => {
                let limit: i64 = value.parse().map_err(|_| InvalidParameter::Limit)?;
                self.limit = usize::try_from(limit).ok().filter(|limit| *limit > 0);
            }
            "subject" => self.subject = Some(value),
            "subjectPrefix" => self.subject_prefix = Some(value),
            "contextPrefix" => self.context_prefix = value,
            "key" => self.keys.push(value),
            "value" => self.values.push(value),
            _ if flag() == Ok(false) => {}
            _ => return Err(InvalidParameter::Unsupported),
        }
        Ok(())
    }

    /// Returns the page of `items` that the `offset` and `limit` parameters select.
    pub(crate) fn page<T>(&self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        items.into_iter().skip(self.offset).take(self.limit.unwrap_or(usize::MAX)).collect()
    }

    /// Returns whether a listing includes an item with this soft-deletion state, according to the `deleted` and `deletedOnly` parameters.
    pub(crate) fn includes(&self, is_deleted: bool) -> bool {
        if self.deleted_only { is_deleted } else { self.deleted || !is_deleted }
    }
}

/// Percent-decodes a part of a URL.
pub(crate) fn decode(text: &str) -> Result<Cow<'_, str>> {
    percent_decode_str(text).decode_utf8().map_err(|_| Code::BadRequest.with("the URL is not UTF-8"))
}
