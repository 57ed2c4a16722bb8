//! Encodes a column as a Parquet column chunk: data pages of version 1, with plain values or a dictionary.
//!
//! The column writers of the `parquet` crate need a reference count for each string, and copy each value several times.

use std::hash::Hash;

use bytes::Bytes;
use foldhash::HashMap;
use parquet::{
    basic::{Compression, Encoding, PageType, Type as Physical, ZstdLevel},
    column::page::{CompressedPage, Page, PageWriter as _},
    errors::Result,
    file::{
        metadata::{ColumnChunkMetaData, ColumnChunkMetaDataBuilder, PageEncodingStats},
        writer::{SerializedPageWriter, TrackedWrite},
    },
    schema::types::ColumnDescPtr,
};
use zstd::bulk::Compressor;

use crate::{columns::Column, rle};

/// The average size of a page's values in memory.
const PAGE_BYTES: usize = 512 << 10;
/// A column with more distinct bytes gains little from a dictionary, and pays for hashing them.
const DICTIONARY_BYTES_MAX: usize = 64 << 10;
/// A dictionary is used only if its entries occur this often on average.
const DICTIONARY_USES_MIN: usize = 8;

/// Returns the chunk of a column that has rows, and its metadata without statistics.
pub(crate) fn encode(
    column: &Column,
    descriptor: ColumnDescPtr,
    compressor: &mut Compressor<'static>,
) -> Result<(Bytes, ColumnChunkMetaDataBuilder)> {
    let mut chunk = Chunk {
        column,
        compressor,
        output: TrackedWrite::new(Vec::with_capacity(column.data.len() + column.words.len())),
        pages: Vec::new(),
        dictionary_bytes: 0,
        uncompressed_bytes: 0,
    };
    let mut words = column.words.iter().copied();
    match descriptor.physical_type() {
        Physical::BOOLEAN => chunk.data_pages(Encoding::PLAIN, |count, page| {
            rle::pack(words.by_ref().take(count).map(|word| u16::from(word != 0)), 1, page);
        }),
        Physical::INT32 => chunk.values(words, |word, page| page.extend((word as i32).to_le_bytes())),
        Physical::INT64 | Physical::DOUBLE => {
            chunk.values(words, |word, page| page.extend(word.to_le_bytes()))
        }
        Physical::FLOAT => chunk.values(words, |word, page| {
            page.extend((f64::from_bits(word.cast_unsigned()) as f32).to_le_bytes());
        }),
        Physical::BYTE_ARRAY => chunk.values(column.slices(), |bytes, page| {
            page.extend((bytes.len() as u32).to_le_bytes());
            page.extend_from_slice(bytes);
        }),
        Physical::FIXED_LEN_BYTE_ARRAY => {
            chunk.plain(column.slices(), |bytes, page| page.extend_from_slice(bytes))
        }
        Physical::INT96 => unreachable!("no layout has this type"),
    }?;
    let metadata = ColumnChunkMetaData::builder(descriptor)
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_encodings(chunk.pages.iter().map(|pages| pages.encoding).chain([Encoding::RLE]).collect())
        .set_page_encoding_stats(chunk.pages)
        .set_num_values(column.definitions.len() as i64)
        .set_total_compressed_size(chunk.output.bytes_written() as i64)
        .set_total_uncompressed_size(chunk.uncompressed_bytes as i64)
        .set_dictionary_page_offset((chunk.dictionary_bytes > 0).then_some(0))
        .set_data_page_offset(chunk.dictionary_bytes as i64);
    Ok((chunk.output.into_inner()?.into(), metadata))
}

struct Chunk<'a> {
    column: &'a Column,
    compressor: &'a mut Compressor<'static>,
    output: TrackedWrite<Vec<u8>>,
    pages: Vec<PageEncodingStats>,
    dictionary_bytes: usize,
    uncompressed_bytes: usize,
}

impl Chunk<'_> {
    /// Writes the values with a dictionary if that pays. `put` appends the plain encoding of a value.
    fn values<T: Copy + Eq + Hash>(
        &mut self,
        values: impl Iterator<Item = T> + Clone,
        put: impl Fn(T, &mut Vec<u8>),
    ) -> Result<()> {
        let (mut entries, mut dictionary) = (HashMap::<T, u16>::default(), Vec::new());
        let mut indexes = Vec::with_capacity(self.column.words.len());
        let entries_max = self.column.words.len() / DICTIONARY_USES_MIN;
        let fits = entries_max > 0
            && values.clone().all(|value| {
                // An entry has at least four bytes, so the dictionary's limit keeps the indexes within 16 bits.
                let next = entries.len() as u16;
                indexes.push(*entries.entry(value).or_insert_with(|| {
                    put(value, &mut dictionary);
                    next
                }));
                entries.len() <= entries_max && dictionary.len() <= DICTIONARY_BYTES_MAX
            });
        if !fits {
            return self.plain(values, put);
        }
        let (num_values, encoding) = (entries.len() as u32, Encoding::PLAIN);
        self.page(&dictionary, |buf| Page::DictionaryPage { buf, num_values, encoding, is_sorted: false })?;
        self.pages.push(PageEncodingStats { page_type: PageType::DICTIONARY_PAGE, encoding, count: 1 });
        self.dictionary_bytes = self.output.bytes_written();
        let (width, mut start) = (rle::width(num_values as u16 - 1), 0);
        self.data_pages(Encoding::RLE_DICTIONARY, |count, page| {
            page.push(width as u8);
            rle::encode(&indexes[start..start + count], |index| index, width, page);
            start += count;
        })
    }

    fn plain<T>(&mut self, mut values: impl Iterator<Item = T>, put: impl Fn(T, &mut Vec<u8>)) -> Result<()> {
        self.data_pages(Encoding::PLAIN, |count, page| {
            values.by_ref().take(count).for_each(|value| put(value, page))
        })
    }

    /// Writes pages of complete rows. `put_values` appends the given number of further values to a page.
    fn data_pages(
        &mut self,
        encoding: Encoding,
        mut put_values: impl FnMut(usize, &mut Vec<u8>),
    ) -> Result<()> {
        let Column { leaf, definitions, repetitions, words, data, .. } = self.column;
        let bytes = data.len() + size_of_val(words.as_slice());
        let page_levels = definitions.len().div_ceil(bytes / PAGE_BYTES + 1);
        let (mut page, mut start, mut count) = (Vec::with_capacity(bytes.min(PAGE_BYTES)), 0, 0);
        while start < definitions.len() {
            let mut end = definitions.len().min(start + page_levels);
            page.clear();
            if leaf.max.repetition > 0 {
                end += repetitions[end..].iter().take_while(|level| **level > 0).count();
                rle::encode_levels(&repetitions[start..end], leaf.max.repetition, &mut page);
            }
            rle::encode_levels(&definitions[start..end], leaf.max.definition, &mut page);
            put_values(
                definitions[start..end].iter().filter(|level| **level == leaf.max.definition).count(),
                &mut page,
            );
            self.page(&page, |buf| Page::DataPage {
                buf,
                num_values: (end - start) as u32,
                encoding,
                def_level_encoding: Encoding::RLE,
                rep_level_encoding: Encoding::RLE,
                statistics: None,
            })?;
            (start, count) = (end, count + 1);
        }
        self.pages.push(PageEncodingStats { page_type: PageType::DATA_PAGE, encoding, count });
        Ok(())
    }

    fn page(&mut self, content: &[u8], with_header: impl FnOnce(Bytes) -> Page) -> Result<()> {
        let page = CompressedPage::new(with_header(self.compressor.compress(content)?.into()), content.len());
        self.uncompressed_bytes +=
            SerializedPageWriter::new(&mut self.output).write_page(page)?.uncompressed_size;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
