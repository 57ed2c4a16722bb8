//! The SQL functions `decode_key` and `decode_value`, which decode a key or value to JSON text with the writer's schema from the registry.
//!
//! Contract: data that can't be decoded becomes NULL and is counted in a warning. A materialized view has no warnings, so it gets an error.

use std::{
    collections::HashMap,
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};

use datafusion::{
    arrow::{
        array::{Array as _, AsArray as _, StringArray},
        datatypes::DataType,
    },
    common::exec_err,
    error::Result,
    logical_expr::{
        ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature, Volatility,
    },
};
use klamm_registry_client::{Error as RegistryError, RegistryClient};
use klamm_schema::{FramedPayload, Mismatch, Schema, SchemaId, Side};
use klamm_sql_core::{Warnings, bytes::from_text, excerpt};

use crate::{Access, Caller, ErrorKind, error::registry_error, shared::Shared};

/// The state that `decode_key` and `decode_value` share.
pub(crate) struct DecodeContext {
    pub(crate) shared: Arc<Shared>,
    pub(crate) caller: Caller,
    pub(crate) registry: RegistryClient,
    /// `None` in a materialized view, where a decoding failure is an error instead of a warning.
    pub(crate) warnings: Option<Arc<Warnings>>,
}

impl DecodeContext {
    /// Creates both functions. Each takes a topic name, the bytes as text, and optionally the value of the header that has the schema id.
    pub(crate) fn functions(self) -> [ScalarUDF; 2] {
        let decoding = Arc::new(self);
        let signatures = [2, 3].map(|count| TypeSignature::Exact(vec![DataType::Utf8; count]));
        let signature = Signature::one_of(signatures.to_vec(), Volatility::Immutable);
        [Side::Key, Side::Value].map(|side| {
            DecodeFunction { side, signature: signature.clone(), decoding: Arc::clone(&decoding) }.into()
        })
    }

    /// Fetches a schema from the registry. The outer error fails the statement; the inner error means that only this record is invalid.
    fn schema(&self, topic: &str, side: Side, id: SchemaId) -> Result<Result<Arc<Schema>, Mismatch>> {
        if !self.shared.host.authorize(&self.caller, Access::Read, topic) {
            let who = self.caller.name();
            return Err(
                ErrorKind::Denied.with_message(format!("{who} lacks the right Read for the topic {topic}"))
            );
        }
        match klamm_env::busy(|| self.shared.threads.block_on(self.registry.schema(&side.subject(topic), id)))
        {
            Err(RegistryError::Record(error)) => Ok(Err(error)),
            schema => schema.map(Ok).map_err(registry_error),
        }
    }
}

struct DecodeFunction {
    side: Side,
    signature: Signature,
    decoding: Arc<DecodeContext>,
}

impl ScalarUDFImpl for DecodeFunction {
    fn name(&self) -> &str {
        match self.side {
            Side::Key => "decode_key",
            Side::Value => "decode_value",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = ColumnarValue::values_to_arrays(&call.args)?;
        let (mut schemas, mut decoded) = (HashMap::new(), Vec::new());
        for row in 0..columns[0].len() {
            let text = |at: usize| {
                columns
                    .get(at)
                    .filter(|column| column.is_valid(row))
                    .map(|column| column.as_string::<i32>().value(row))
            };
            let Some((topic, given)) = text(0).zip(text(1)) else {
                decoded.push(None);
                continue;
            };
            let (payload, header) = (from_text(given), text(2).map(from_text));
            let json = match FramedPayload::parse(&payload, header.as_deref()) {
                Ok(framed) => {
                    let schema = match schemas.get(&(topic, framed.id)) {
                        Some(known) => Result::clone(known),
                        None => self.decoding.schema(topic, self.side, framed.id)?,
                    };
                    schemas.insert((topic, framed.id), schema.clone());
                    schema.and_then(|schema| {
                        let body = framed.body();
                        // A key may be followed by a window of Kafka Streams.
                        let windowed = |error| {
                            schema.decode_side(self.side, &body).map(|json| (json, None)).or(Err(error))
                        };
                        schema.decode_tolerant(&body, None).or_else(windowed)
                    })
                }
                Err(error) => Err(error),
            };
            if let Err(error) = &json {
                let example = format!("{} of {topic}: {error}", excerpt(given.as_bytes()));
                match &self.decoding.warnings {
                    Some(warnings) => warnings.count(&format!("NULLs of {}", self.name()), 1, || example),
                    None => return exec_err!("{} can't decode {example}", self.name()),
                }
            }
            if let (Ok((_, Some(number))), Some(warnings)) = (&json, &self.decoding.warnings) {
                let problem = format!("results of {} without a field that their schema lacks", self.name());
                warnings.count(&problem, 1, || format!("number {number} in {topic}"));
            }
            decoded.push(json.ok().map(|(json, _)| json));
        }
        Ok(ColumnarValue::Array(Arc::new(StringArray::from(decoded))))
    }
}

impl fmt::Debug for DecodeFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl PartialEq for DecodeFunction {
    fn eq(&self, other: &Self) -> bool {
        self.side == other.side
    }
}

impl Eq for DecodeFunction {}

impl Hash for DecodeFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.side.hash(state);
    }
}
