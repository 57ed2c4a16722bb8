//! Checks pairs of schemas for compatibility, so that the results can be compared with those of other checkers.
//!
//! Each input line is `{"type": "AVRO", "reader": "…", "writer": "…"}`. It may also have `"lenient": true`, and `reader_imports` and
//! `writer_imports`, which list pairs of a name and a text in dependency order. Each output line is `{"reasons": […]}` or `{"invalid":
//! "…"}`.

use std::{error::Error, io, sync::Arc};

use klamm_schema::{Import, InvalidSchema, Schema, SchemaType};
use serde::Deserialize;
use serde_json::json;

#[derive(Deserialize)]
struct SchemaPair {
    r#type: String,
    reader: String,
    writer: String,
    #[serde(default)]
    reader_imports: Vec<(String, String)>,
    #[serde(default)]
    writer_imports: Vec<(String, String)>,
    #[serde(default)]
    lenient: bool,
}

fn parse(kind: SchemaType, text: &str, import_texts: Vec<(String, String)>) -> Result<Schema, InvalidSchema> {
    let mut imports = Vec::new();
    for (name, text) in import_texts {
        let schema = Arc::new(Schema::parse(kind, &text, imports.clone())?);
        imports.push(Import { name, schema });
    }
    Schema::parse(kind, text, imports)
}

fn check_pair(pair: SchemaPair) -> Result<Vec<String>, InvalidSchema> {
    let kind = pair.r#type.parse()?;
    let reader = parse(kind, &pair.reader, pair.reader_imports)?;
    let writer = parse(kind, &pair.writer, pair.writer_imports)?;
    Ok(if pair.lenient {
        reader.incompatibilities_lenient(&writer)
    } else {
        reader.incompatibilities(&writer)
    })
}

fn main() -> Result<(), Box<dyn Error>> {
    for line in io::stdin().lines() {
        match check_pair(serde_json::from_str(&line?)?) {
            Ok(reasons) => println!("{}", json!({ "reasons": reasons })),
            Err(invalid) => println!("{}", json!({ "invalid": invalid.0 })),
        }
    }
    Ok(())
}
