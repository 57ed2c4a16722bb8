//! The JSON object of a request. Its fields are taken one by one, and any that is left and says something is refused.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::error::{Code, Result};

pub(crate) struct Body<'a>(BTreeMap<String, &'a RawValue>);

impl<'a> Body<'a> {
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<Self> {
        if bytes.trim_ascii().is_empty() {
            return Err(Code::Unprocessable.with("the request needs a JSON object as its body"));
        }
        let fields = serde_json::from_slice(bytes);
        fields.map(Self).map_err(|error| {
            Code::BadRequest.with(format!("the body is no JSON object: {:.200}", error.to_string()))
        })
    }

    /// A field: None if it is absent, `Some(None)` if it is null. One of another type is an error with `code`.
    pub(crate) fn nullable<T: Deserialize<'a>>(
        &mut self,
        name: &str,
        code: Code,
    ) -> Result<Option<Option<T>>> {
        let value = self.0.remove(name).map(|raw| serde_json::from_str(raw.get())).transpose();
        value.map_err(|error| {
            code.with(format!("the field '{name}' is malformed: {:.200}", error.to_string()))
        })
    }

    /// A field, unless it is absent or null.
    pub(crate) fn take<T: Deserialize<'a>>(&mut self, name: &str, code: Code) -> Result<Option<T>> {
        self.nullable(name, code).map(Option::flatten)
    }

    /// Refuses the fields that were not taken, apart from those that ask for nothing, and the `descriptive` ones of a response that is sent back.
    pub(crate) fn finish(self, descriptive: &[&str]) -> Result<()> {
        let is_empty = |raw: &RawValue| match raw.get().as_bytes() {
            [b'[' | b'{', inside @ .., _] => inside.trim_ascii().is_empty(),
            other => matches!(other, b"null" | b"false" | b"\"\""),
        };
        match self.0.iter().find(|(name, raw)| !is_empty(raw) && !descriptive.contains(&name.as_str())) {
            Some((name, _)) => {
                Err(Code::Unprocessable.with(format!("the field '{name:.50}' is not supported")))
            }
            None => Ok(()),
        }
    }
}
