//! Computes the transitive closure of a schema's references, and enforces the limits on their number and total size.

use std::collections::HashMap;

use crate::{
    InvalidSchema,
    limits::{CLOSURE_BYTES_MAX, IMPORTS_MAX},
};

/// The parts of a schema reference that are needed to compute the closure.
pub(crate) trait Reference: Sized {
    fn name(&self) -> &str;
    fn text(&self) -> &str;
    fn references(&self) -> &[Self];
}

/// All schemas that a schema refers to, directly or indirectly. Each is listed once, after the schemas that it refers to.
#[derive(Default)]
pub(crate) struct ReferenceClosure<'a> {
    /// The name and text of each import.
    pub(crate) imports: Vec<(&'a str, &'a str)>,
    /// For each import, the indexes of the imports that it refers to directly.
    pub(crate) edges: Vec<Vec<usize>>,
    /// The indexes of the imports that the root schema refers to directly.
    pub(crate) direct: Vec<usize>,
    bytes: usize,
    /// Import indexes by name and text address, so that the text of a widely shared schema is not hashed once for each referrer.
    by_address: HashMap<(&'a str, *const str), usize>,
    by_text: HashMap<(&'a str, &'a str), usize>,
}

impl<'a> ReferenceClosure<'a> {
    pub(crate) fn of(text: &str, references: &'a [impl Reference]) -> Result<Self, InvalidSchema> {
        let mut closure = Self { bytes: text.len(), ..Self::default() };
        closure.direct = closure.add_all(references)?;
        let mut named = HashMap::new();
        for (reference, index) in references.iter().zip(&closure.direct) {
            if named.insert(reference.name(), index).is_some_and(|other| other != index) {
                return Err(InvalidSchema(format!("two references have the name {:.200}", reference.name())));
            }
        }
        Ok(closure)
    }

    fn add_all(&mut self, references: &'a [impl Reference]) -> Result<Vec<usize>, InvalidSchema> {
        references.iter().map(|reference| self.add(reference)).collect()
    }

    fn add(&mut self, reference: &'a impl Reference) -> Result<usize, InvalidSchema> {
        let (name, text) = (reference.name(), reference.text());
        if let Some(index) = self.by_address.get(&(name, text)) {
            return Ok(*index);
        }
        // Visit the references even if the text is already known, because another version with the same text may refer to other schemas.
        let edges = self.add_all(reference.references())?;
        let index = *self.by_text.entry((name, text)).or_insert_with(|| {
            self.bytes += text.len();
            self.imports.push((name, text));
            self.edges.push(edges);
            self.imports.len() - 1
        });
        self.by_address.insert((name, text), index);
        if self.imports.len() > IMPORTS_MAX {
            return Err(InvalidSchema(format!("the schema refers to more than {IMPORTS_MAX} others")));
        }
        if self.bytes > CLOSURE_BYTES_MAX {
            return Err(InvalidSchema(format!(
                "the schema and its references have more than {CLOSURE_BYTES_MAX} bytes"
            )));
        }
        Ok(index)
    }
}
