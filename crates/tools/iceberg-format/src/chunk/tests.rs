//! Reads encoded chunks back with the column readers of the `parquet` crate.

use std::sync::Arc;

use bytes::Bytes;
use parquet::{
    basic::Encoding,
    file::reader::{FileReader as _, SerializedFileReader},
};

use crate::{
    Columns, FileWriter, Footer, Layout,
    columns::{Cell, with_number_cell},
    layout::Levels,
    schema::{Field, Primitive, Type},
};

const PRIMITIVES: [Primitive; 8] = [
    Primitive::Boolean,
    Primitive::Int,
    Primitive::Long,
    Primitive::Float,
    Primitive::Double,
    Primitive::String,
    Primitive::Decimal { precision: 12, scale: 2 },
    Primitive::Decimal { precision: 30, scale: 2 },
];

/// Returns a layout with a required field, an optional one and a list of optional items, all of one type.
fn layout(primitive: Primitive) -> Arc<Layout> {
    let list = Type::List(Box::new(Field::optional(4, "element", primitive)));
    Layout::new(&[
        Field::required(1, "a", primitive),
        Field::optional(2, "b", primitive),
        Field::optional(3, "c", list),
    ])
}

fn push_number(columns: &mut Columns, leaf: usize, repetition: i16, number: i64) {
    let primitive = columns.layout.leaves[leaf].primitive;
    let mut push = |cell: Cell<'_>| columns.push(leaf, repetition, cell);
    match primitive {
        Primitive::Boolean => push(Cell::Word(number & 1)),
        Primitive::Float | Primitive::Double => push(Cell::Word((number as f64).to_bits().cast_signed())),
        Primitive::String => {
            push(Cell::Bytes(number.to_string().repeat(number.rem_euclid(30) as usize).as_bytes()))
        }
        _ => with_number_cell(primitive, number.into(), push),
    }
}

/// Generates rows with at most `distinct` different values. Stretches of only nulls, of no nulls and of both follow each other.
fn generate(primitive: Primitive, rows: usize, distinct: u64) -> Columns {
    let (mut columns, mut seed) = (Columns::new(&layout(primitive)), 1_u64);
    let mut random = |below: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        ((seed >> 33) % below) as i64
    };
    for row in 0..rows {
        let null_percent = [30, 0, 100][row / 1100 % 3];
        push_number(&mut columns, 0, 0, random(distinct) - 2);
        if random(100) >= null_percent {
            push_number(&mut columns, 1, 0, random(distinct) - 2);
            for item in 0..random(5) {
                let repetition = i16::from(item > 0);
                match random(100) < null_percent {
                    true => columns.push_nulls([2], Levels { definition: 2, repetition }),
                    false => push_number(&mut columns, 2, repetition, random(distinct) - 2),
                }
            }
        }
        columns.finish_row();
    }
    columns
}

/// Checks that the rows survive a file, and returns the encodings of its first column.
fn round_trip(written: &Columns) -> Vec<Encoding> {
    let (layout, mut writer) = (&written.layout, FileWriter::new(&written.layout));
    writer.write(written).unwrap();
    let file = Bytes::from(writer.finish().unwrap().pieces.concat());
    let (footer, mut read) = (Footer::decode(&file, written.rows as u64).unwrap(), Columns::new(layout));
    for slice in footer.read(0, layout, file.slice(footer.range(0, layout).start as usize..)).unwrap() {
        let slice = slice.unwrap();
        read.append_except(&slice, &vec![false; slice.rows]);
    }
    for (read, written) in read.columns.iter().zip(&written.columns) {
        let levels_are_equal =
            (&read.definitions, &read.repetitions) == (&written.definitions, &written.repetitions);
        assert!(
            levels_are_equal && (&read.words, &read.data) == (&written.words, &written.data),
            "leaf {}",
            read.leaf.id
        );
    }
    SerializedFileReader::new(file).unwrap().metadata().row_group(0).column(0).encodings().collect()
}

#[test]
fn every_type_survives_at_the_limits_of_runs() {
    for primitive in PRIMITIVES {
        for rows in [1, 7, 8, 63, 64, 504, 505, 3500] {
            for distinct in [1, 2, 300, 1 << 22] {
                round_trip(&generate(primitive, rows, distinct));
            }
        }
    }
}

#[test]
fn columns_of_several_pages_use_a_dictionary_only_for_repeated_values() {
    for (primitive, rows) in [(Primitive::String, 20_000), (Primitive::Long, 70_000)] {
        for (distinct, has_dictionary) in [(300, true), (1 << 22, false)] {
            let encodings = round_trip(&generate(primitive, rows, distinct));
            assert_eq!(encodings.contains(&Encoding::RLE_DICTIONARY), has_dictionary, "{distinct} values");
        }
    }
}
