//! All that a schema refers to, directly or not, within the limits on their number and size.

use std::collections::HashMap;

use crate::{
    InvalidSchema,
    limits::{CLOSURE_BYTES_MAX, IMPORTS_MAX},
};

/// A reference to a schema, as far as the closure needs it.
pub(crate) trait Reference: Sized {
    fn name(&self) -> &str;
    fn text(&self) -> &str;
    fn references(&self) -> &[Self];
}

/// Each import is listed once, behind those that it refers to.
#[derive(Default)]
pub(crate) struct Closure<'a> {
    /// Names and texts.
    pub(crate) imports: Vec<(&'a str, &'a str)>,
    /// For each import, the indexes of those that it refers to directly.
    pub(crate) edges: Vec<Vec<usize>>,
    /// The same for the schema itself.
    pub(crate) direct: Vec<usize>,
    bytes: usize,
    /// The text of a schema that many refer to is found by its address, and not hashed for each of them.
    by_address: HashMap<(&'a str, *const str), usize>,
    by_text: HashMap<(&'a str, &'a str), usize>,
}

impl<'a> Closure<'a> {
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
        // Also if the text is known: another version of it may refer to other schemas.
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
