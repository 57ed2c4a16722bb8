//! The JSON object in a request's body. A handler takes its fields one by one, and any remaining field with a non-empty value is rejected.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::error::{Code, Result};

pub(crate) struct JsonBody<'a>(BTreeMap<String, &'a RawValue>);

impl<'a> JsonBody<'a> {
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<Self> {
        if bytes.trim_ascii().is_empty() {
            return Err(Code::Unprocessable.with("the request needs a JSON object as its body"));
        }
        let fields = serde_json::from_slice(bytes);
        fields.map(Self).map_err(|error| {
            Code::BadRequest.with(format!("the body is not a JSON object: {:.200}", error.to_string()))
        })
    }

    /// Takes the field `name`. Returns `None` if it is absent, and `Some(None)` if it is null. A value of the wrong type is an error with
    /// `code`.
    pub(crate) fn take_nullable<T: Deserialize<'a>>(
        &mut self,
        name: &str,
        code: Code,
    ) -> Result<Option<Option<T>>> {
        let value = self.0.remove(name).map(|raw| serde_json::from_str(raw.get())).transpose();
        value.map_err(|error| {
            code.with(format!("the field '{name}' is malformed: {:.200}", error.to_string()))
        })
    }

    /// Takes the field `name`. Returns `None` if it is absent or null.
    pub(crate) fn take<T: Deserialize<'a>>(&mut self, name: &str, code: Code) -> Result<Option<T>> {
        self.take_nullable(name, code).map(Option::flatten)
    }

    /// Rejects any field that was not taken, unless its value is empty, null or false, or it is listed in `ignored`. That list names the
    /// informational fields of responses, which clients may send back in a request.
    pub(crate) fn finish(self, ignored: &[&str]) -> Result<()> {
        let is_empty = |raw: &RawValue| match raw.get().as_bytes() {
            [b'[' | b'{', inside @ .., _] => inside.trim_ascii().is_empty(),
            other => matches!(other, b"null" | b"false" | b"\"\""),
        };
        match self.0.iter().find(|(name, raw)| !is_empty(raw) && !ignored.contains(&name.as_str())) {
            Some((name, _)) => {
                Err(Code::Unprocessable.with(format!("the field '{name:.50}' is not supported")))
            }
            None => Ok(()),
        }
    }
}
