//! Rows in memory, as Parquet's columns of levels and values.

use std::{mem, ops::Range, sync::Arc};

use crate::{
    layout::{Layout, Leaf, Levels},
    schema::Primitive,
};

/// The memory of one value besides its bytes: two levels and a word.
const VALUE_OVERHEAD_BYTES: usize = 12;

/// Rows of one [`Layout`].
pub struct Columns {
    pub(crate) layout: Arc<Layout>,
    pub(crate) columns: Vec<Column>,
    pub(crate) rows: usize,
    bytes: usize,
}

/// One leaf column. Only values with the leaf's maximum definition level have a word.
pub(crate) struct Column {
    pub(crate) leaf: Leaf,
    pub(crate) definitions: Vec<i16>,
    /// Empty unless the leaf is in a list or a map.
    pub(crate) repetitions: Vec<i16>,
    /// An integer, the bits of an `f64`, or the end of a value in `data`.
    pub(crate) words: Vec<i64>,
    pub(crate) data: Vec<u8>,
    /// The number of rows that have started in this column.
    pub(crate) rows: usize,
}

/// A value of a column.
#[derive(Clone, Copy)]
pub(crate) enum Cell<'a> {
    Word(i64),
    Bytes(&'a [u8]),
}

impl Column {
    fn new(leaf: Leaf) -> Self {
        let (definitions, repetitions, words, data) = Default::default();
        Self { leaf, definitions, repetitions, words, data, rows: 0 }
    }

    #[inline(always)]
    pub(crate) fn push_levels(&mut self, levels: Levels) {
        self.definitions.push(levels.definition);
        if self.leaf.max.repetition > 0 {
            self.repetitions.push(levels.repetition);
        }
        self.rows += usize::from(levels.repetition == 0);
    }

    #[inline(always)]
    pub(crate) fn push_cell(&mut self, cell: Cell<'_>) {
        self.words.push(match cell {
            Cell::Word(word) => word,
            Cell::Bytes(bytes) => {
                self.data.extend_from_slice(bytes);
                self.data.len() as i64
            }
        });
    }

    /// Iterates over the levels, each with its value unless that is null.
    pub(crate) fn cells(&self) -> impl Iterator<Item = (Levels, Option<Cell<'_>>)> {
        self.cells_in(0..self.definitions.len(), 0)
    }

    /// Like [`Self::cells`] for some levels, whose values start at the position `word`.
    pub(crate) fn cells_in(
        &self,
        levels: Range<usize>,
        word: usize,
    ) -> impl Iterator<Item = (Levels, Option<Cell<'_>>)> {
        let (mut words, has_bytes) = (self.words[word..].iter(), self.leaf.primitive.has_bytes());
        let mut start = self.words[..word].last().map_or(0, |end| *end as usize);
        levels.map(move |level| {
            let (definition, repetition) =
                (self.definitions[level], self.repetitions.get(level).copied().unwrap_or(0));
            let word = if definition == self.leaf.max.definition { words.next() } else { None };
            let cell = word.map(|&word| match has_bytes {
                true => Cell::Bytes(&self.data[mem::replace(&mut start, word as usize)..word as usize]),
                false => Cell::Word(word),
            });
            (Levels { definition, repetition }, cell)
        })
    }

    /// Iterates over the values of a column of byte arrays, without the nulls.
    pub(crate) fn slices(&self) -> impl Iterator<Item = &[u8]> + Clone {
        let mut start = 0;
        self.words.iter().map(move |&end| &self.data[mem::replace(&mut start, end as usize)..end as usize])
    }

    fn truncate(&mut self, rows: usize) {
        while self.rows > rows {
            if self.definitions.pop() == Some(self.leaf.max.definition) {
                self.words.pop();
            }
            self.rows -= usize::from(self.repetitions.pop().unwrap_or(0) == 0);
        }
        if self.leaf.primitive.has_bytes() {
            self.data.truncate(self.words.last().map_or(0, |end| *end as usize));
        }
    }
}

/// Reads a big-endian number in two's complement.
pub(crate) fn signed_number(bytes: &[u8]) -> i128 {
    let sign = bytes.first().map_or(0, |byte| i128::from(byte.cast_signed() >> 7));
    bytes.iter().fold(sign, |number, byte| number << 8 | i128::from(*byte))
}

/// Calls `consume` with the cell of an integer or an unscaled decimal in a column of this type.
pub(crate) fn with_number_cell(primitive: Primitive, number: i128, consume: impl FnOnce(Cell<'_>)) {
    match primitive.fixed_bytes() {
        Some(bytes) => consume(Cell::Bytes(&number.to_be_bytes()[16 - bytes..])),
        None => consume(Cell::Word(number as i64)),
    }
}

impl Columns {
    /// Creates columns without rows.
    pub fn new(layout: &Arc<Layout>) -> Self {
        let columns = layout.leaves.iter().copied().map(Column::new).collect();
        Self { layout: Arc::clone(layout), columns, rows: 0, bytes: 0 }
    }

    /// Returns the layout of the rows.
    pub fn layout(&self) -> &Arc<Layout> {
        &self.layout
    }

    /// Returns the number of complete rows.
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// Returns the approximate memory of all values that were appended.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn recount_bytes(&mut self) {
        let bytes = |column: &Column| {
            column.definitions.len() * size_of::<Levels>() + size_of_val(&*column.words) + column.data.len()
        };
        self.bytes = self.columns.iter().map(bytes).sum();
    }

    /// Returns the rows, and leaves none.
    pub fn take(&mut self) -> Self {
        mem::replace(self, Self::new(&self.layout))
    }

    /// Removes all rows, and keeps at most twice their memory for the next ones.
    pub fn clear(&mut self) {
        fn clear<T>(values: &mut Vec<T>) {
            values.shrink_to(2 * values.len());
            values.clear();
        }
        for column in &mut self.columns {
            clear(&mut column.definitions);
            clear(&mut column.repetitions);
            clear(&mut column.words);
            clear(&mut column.data);
            column.rows = 0;
        }
        (self.rows, self.bytes) = (0, 0);
    }

    #[inline(always)]
    pub(crate) fn push(&mut self, leaf: usize, repetition: i16, cell: Cell<'_>) {
        let column = &mut self.columns[leaf];
        column.push_levels(Levels { repetition, ..column.leaf.max });
        column.push_cell(cell);
        self.bytes += VALUE_OVERHEAD_BYTES + if let Cell::Bytes(bytes) = cell { bytes.len() } else { 0 };
    }

    pub(crate) fn push_nulls(&mut self, leaves: impl IntoIterator<Item = usize>, levels: Levels) {
        for leaf in leaves {
            self.columns[leaf].push_levels(levels);
            self.bytes += size_of::<Levels>();
        }
    }

    /// Completes a row. The top-level fields that got no value are null.
    pub(crate) fn finish_row(&mut self) {
        self.rows += 1;
        for column in self.columns.iter_mut().filter(|column| column.rows < self.rows) {
            column.push_levels(Levels::default());
            self.bytes += size_of::<Levels>();
        }
    }

    /// Removes the values of the incomplete row.
    pub(crate) fn discard_row(&mut self) {
        self.columns.iter_mut().for_each(|column| column.truncate(self.rows));
    }

    /// Appends the rows of `other`, which has the same layout, except those that `is_deleted` marks.
    pub fn append_except(&mut self, other: &Self, is_deleted: &[bool]) {
        assert_eq!(is_deleted.len(), other.rows);
        for (leaf, column) in other.columns.iter().enumerate() {
            let mut rows = 0;
            for (levels, cell) in column.cells() {
                rows += usize::from(levels.repetition == 0);
                match cell {
                    _ if is_deleted[rows - 1] => {}
                    Some(cell) => self.push(leaf, levels.repetition, cell),
                    None => self.push_nulls([leaf], levels),
                }
            }
        }
        self.rows += is_deleted.iter().filter(|is_deleted| !**is_deleted).count();
    }

    pub(crate) fn words(&self, leaf: usize) -> impl Iterator<Item = Option<i64>> {
        self.columns[leaf]
            .cells()
            .map(|(_, cell)| if let Cell::Word(word) = cell? { Some(word) } else { None })
    }

    pub(crate) fn byte_values(&self, leaf: usize) -> impl Iterator<Item = &[u8]> {
        self.columns[leaf]
            .cells()
            .map(|(_, cell)| if let Some(Cell::Bytes(bytes)) = cell { bytes } else { &[] })
    }
}
