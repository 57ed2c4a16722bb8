//! Computes the statistics that manifests and Parquet footers have for a column.

use parquet::{basic::Type as Physical, file::statistics::Statistics};

use crate::{
    columns::{Column, signed_number},
    layout::Leaf,
    manifest::ColumnStats,
    schema::Primitive,
    system_columns::DELETE_PATH_FIELD_ID,
};

const BOUND_BYTES_MAX: usize = 16;

/// The statistics of a column's row groups so far.
pub(crate) struct StatsBuilder {
    leaf: Leaf,
    nulls: usize,
    /// The size of the column's chunks.
    pub(crate) bytes: usize,
    numbers: Option<[i128; 2]>,
    /// The smallest and the largest prefix. A prefix that is longer than a bound stands for a truncated value.
    prefixes: Option<[Vec<u8>; 2]>,
}

fn min_max<T: Ord + Copy>(mut values: impl Iterator<Item = T>) -> Option<[T; 2]> {
    let first = values.next()?;
    Some(values.fold([first; 2], |[min, max], value| [min.min(value), max.max(value)]))
}

/// Returns the statistics of a column chunk of integers or booleans.
pub(crate) fn chunk_statistics(column: &Column, physical: Physical) -> Option<Statistics> {
    let nulls = Some((column.definitions.len() - column.words.len()) as u64);
    let integers = || min_max(column.words.iter().copied()).map_or([None; 2], |both| both.map(Some));
    Some(match physical {
        Physical::BOOLEAN => {
            let [min, max] = integers().map(|bound| bound.map(|word| word != 0));
            Statistics::boolean(min, max, None, nulls, false)
        }
        Physical::INT32 => {
            let [min, max] = integers().map(|bound| bound.map(|word| word as i32));
            Statistics::int32(min, max, None, nulls, false)
        }
        Physical::INT64 => {
            let [min, max] = integers();
            Statistics::int64(min, max, None, nulls, false)
        }
        // Floats have no bounds, as in the manifests.
        _ => return None,
    })
}

impl StatsBuilder {
    pub(crate) fn new(leaf: Leaf) -> Self {
        Self { leaf, nulls: 0, bytes: 0, numbers: None, prefixes: None }
    }

    /// Readers find a data file's deletes by the bounds of the paths, so those stay complete.
    fn bound_bytes_max(&self) -> usize {
        if self.leaf.id == DELETE_PATH_FIELD_ID { usize::MAX - 1 } else { BOUND_BYTES_MAX }
    }

    pub(crate) fn add(&mut self, column: &Column) {
        self.nulls += column.definitions.len() - column.words.len();
        let bytes = column.slices();
        let numbers = match self.leaf.primitive {
            // Readers would skip files that have NaNs beyond the bounds.
            Primitive::Float | Primitive::Double => None,
            Primitive::String | Primitive::Binary => {
                let (known, length) =
                    (self.prefixes.iter().flatten().map(Vec::as_slice), self.bound_bytes_max() + 1);
                // The first byte decides most comparisons without a call.
                let prefixes = bytes
                    .chain(known)
                    .map(|bytes| (bytes.first().copied(), &bytes[..bytes.len().min(length)]));
                self.prefixes = min_max(prefixes).map(|both| both.map(|(_, prefix)| prefix.to_vec()));
                None
            }
            primitive if primitive.has_bytes() => min_max(bytes.map(signed_number)),
            _ => min_max(column.words.iter().copied()).map(|both| both.map(i128::from)),
        };
        self.numbers = min_max([self.numbers, numbers].into_iter().flatten().flatten());
    }

    pub(crate) fn finish(&self) -> ColumnStats {
        let serialize = |number: i128| match self.leaf.primitive {
            Primitive::Decimal { .. } => {
                let sign_bits = number.leading_zeros().max(number.leading_ones());
                number.to_be_bytes()[(sign_bits as usize - 1) / 8..].to_vec()
            }
            Primitive::Boolean => vec![number as u8],
            Primitive::Int | Primitive::Date => (number as i32).to_le_bytes().into(),
            _ => (number as i64).to_le_bytes().into(),
        };
        let bounds = match &self.prefixes {
            Some([min, max]) => self.upper_bound(max).map(|upper| [self.truncate(min).to_vec(), upper]),
            None => self.numbers.map(|both| both.map(serialize)),
        };
        ColumnStats { id: self.leaf.id, nulls: self.nulls as i64, bytes: Some(self.bytes as i64), bounds }
    }

    fn truncate<'a>(&self, value: &'a [u8]) -> &'a [u8] {
        let prefix = &value[..value.len().min(self.bound_bytes_max())];
        match str::from_utf8(prefix) {
            Err(error) if self.leaf.primitive == Primitive::String => &prefix[..error.valid_up_to()],
            _ => prefix,
        }
    }

    /// Returns None if the value is truncated, and no character of it can be incremented.
    fn upper_bound(&self, value: &[u8]) -> Option<Vec<u8>> {
        let prefix = self.truncate(value);
        if prefix == value {
            Some(value.to_vec())
        } else if self.leaf.primitive == Primitive::String {
            let mut characters = str::from_utf8(prefix).ok()?.char_indices().rev();
            let (at, next) = characters
                .find_map(|(at, character)| Some((at, char::from_u32(u32::from(character) + 1)?)))?;
            Some([&prefix[..at], next.to_string().as_bytes()].concat())
        } else {
            let at = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
            Some([&prefix[..at], &[prefix[at] + 1]].concat())
        }
    }
}

#[test]
fn truncated_bounds_enclose_all_row_groups() {
    let bounds = |primitive: Primitive, values: &[&[u8]]| {
        let layout = crate::Layout::new(&[crate::schema::Field::optional(1, "a", primitive)]);
        let mut stats = StatsBuilder::new(layout.leaves[0]);
        for value in values {
            let mut columns = crate::Columns::new(&layout);
            columns.push(0, 0, crate::columns::Cell::Bytes(value));
            stats.add(&columns.columns[0]);
        }
        stats.finish().bounds
    };
    assert_eq!(
        bounds(Primitive::String, &["€€€€€€".as_bytes(), b"", b"a"]),
        Some(["".into(), "€€€€₭".into()])
    );
    assert_eq!(
        bounds(Primitive::Binary, &[&[7; 20], &[7; 16]]),
        Some([vec![7; 16], [&[7; 15][..], &[8]].concat()])
    );
    assert_eq!(bounds(Primitive::Binary, &[&[255; 17]]), None);
}
