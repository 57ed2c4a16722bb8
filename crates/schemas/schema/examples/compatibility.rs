//! Judges pairs of schemas, for comparisons with other checkers. A line of the input is `{"type": "AVRO", "reader": "…", "writer": "…"}`,
//! and may have `reader_imports` and `writer_imports`, as pairs of a name and a text in the order of their use, and
//! `"lenient": true`. A line of the output is
//! `{"reasons": […]}` or `{"invalid": "…"}`.

use std::{error::Error, io, sync::Arc};

use klamm_schema::{Import, InvalidSchema, Schema, SchemaType};
use serde::Deserialize;
use serde_json::json;

#[derive(Deserialize)]
struct Pair {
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

fn parse(kind: SchemaType, text: &str, named: Vec<(String, String)>) -> Result<Schema, InvalidSchema> {
    let mut imports = Vec::new();
    for (name, text) in named {
        let schema = Arc::new(Schema::parse(kind, &text, imports.clone())?);
        imports.push(Import { name, schema });
    }
    Schema::parse(kind, text, imports)
}

fn judge(pair: Pair) -> Result<Vec<String>, InvalidSchema> {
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
        match judge(serde_json::from_str(&line?)?) {
            Ok(reasons) => println!("{}", json!({ "reasons": reasons })),
            Err(invalid) => println!("{}", json!({ "invalid": invalid.0 })),
        }
    }
    Ok(())
}
