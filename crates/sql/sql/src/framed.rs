//! The functions `decode_key` and `decode_value`: a framed key or value as JSON text, by its writer's schema.
//!
//! Contract: what can't be decoded is NULL and counted in a warning. A view has no warnings, so there it is an error.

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
use klamm_schema::{Framed, Mismatch, Schema, SchemaId, Side};
use klamm_sql_core::{Warnings, bytes::from_text, excerpt};

use crate::{Access, Caller, ErrorKind, error::of_registry, shared::Shared};

/// What both functions need.
pub(crate) struct Decoding {
    pub(crate) shared: Arc<Shared>,
    pub(crate) caller: Caller,
    pub(crate) registry: RegistryClient,
    /// None in a view.
    pub(crate) warnings: Option<Arc<Warnings>>,
}

impl Decoding {
    /// Each takes a topic, the bytes as text, and optionally the header with the schema's id.
    pub(crate) fn functions(self) -> [ScalarUDF; 2] {
        let decoding = Arc::new(self);
        let forms = [2, 3].map(|count| TypeSignature::Exact(vec![DataType::Utf8; count]));
        let signature = Signature::one_of(forms.to_vec(), Volatility::Immutable);
        [Side::Key, Side::Value]
            .map(|side| Decode { side, signature: signature.clone(), decoding: Arc::clone(&decoding) }.into())
    }

    /// The inner error is the record's fault.
    fn schema(&self, topic: &str, side: Side, id: SchemaId) -> Result<Result<Arc<Schema>, Mismatch>> {
        if !self.shared.host.allows(&self.caller, Access::Read, topic) {
            let who = self.caller.name();
            return Err(
                ErrorKind::Denied.because(format!("{who} lacks the right Read for the topic {topic}"))
            );
        }
        match klamm_env::busy(|| self.shared.threads.block_on(self.registry.schema(&side.subject(topic), id)))
        {
            Err(RegistryError::Record(why)) => Ok(Err(why)),
            schema => schema.map(Ok).map_err(of_registry),
        }
    }
}

struct Decode {
    side: Side,
    signature: Signature,
    decoding: Arc<Decoding>,
}

impl ScalarUDFImpl for Decode {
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
            let json = match Framed::parse(&payload, header.as_deref()) {
                Ok(framed) => {
                    let schema = match schemas.get(&(topic, framed.id)) {
                        Some(known) => Result::clone(known),
                        None => self.decoding.schema(topic, self.side, framed.id)?,
                    };
                    schemas.insert((topic, framed.id), schema.clone());
                    schema.and_then(|schema| schema.decode(&framed.body(), None))
                }
                Err(why) => Err(why),
            };
            if let Err(why) = &json {
                let example = format!("{} of {topic}: {why}", excerpt(given.as_bytes()));
                match &self.decoding.warnings {
                    Some(warnings) => warnings.count(&format!("NULLs of {}", self.name()), 1, || example),
                    None => return exec_err!("{} can't decode {example}", self.name()),
                }
            }
            decoded.push(json.ok());
        }
        Ok(ColumnarValue::Array(Arc::new(StringArray::from(decoded))))
    }
}

impl fmt::Debug for Decode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl PartialEq for Decode {
    fn eq(&self, other: &Self) -> bool {
        self.side == other.side
    }
}

impl Eq for Decode {}

impl Hash for Decode {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.side.hash(state);
    }
}
