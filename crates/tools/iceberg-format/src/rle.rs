//! Parquet's hybrid of run-length encoding and bit-packing, for levels and dictionary indexes.

/// The longest bit-packed run whose header has one byte. It is a multiple of eight, so only the last run needs padding.
const RUN_VALUES: usize = 63 * 8;

/// Returns the number of bits for values up to `max`, and at least one.
pub(crate) fn width(max: u16) -> u32 {
    max.max(1).ilog2() + 1
}

/// Appends levels with their size in front. Parquet omits levels that are always zero.
pub(crate) fn encode_levels(levels: &[i16], max: i16, out: &mut Vec<u8>) {
    if max > 0 {
        out.extend([0; 4]);
        let start = out.len();
        encode(levels, i16::cast_unsigned, width(max.cast_unsigned()), out);
        let size = (out.len() - start) as u32;
        out[start - 4..start].copy_from_slice(&size.to_le_bytes());
    }
}

/// Appends values of `width` bits. Each run is bit-packed, unless its values are all equal.
pub(crate) fn encode<T: Copy + Eq>(values: &[T], bits: impl Fn(T) -> u16, width: u32, out: &mut Vec<u8>) {
    for run in values.chunks(RUN_VALUES) {
        if run[1..] == run[..run.len() - 1] {
            // The header is a varint.
            match run.len() << 1 {
                header @ ..0x80 => out.push(header as u8),
                header => out.extend([header as u8 | 0x80, (header >> 7) as u8]),
            }
            out.extend_from_slice(&bits(run[0]).to_le_bytes()[..width.div_ceil(8) as usize]);
        } else {
            let groups = run.len().div_ceil(8);
            out.push((groups << 1) as u8 | 1);
            let end = out.len() + groups * width as usize;
            pack(run.iter().map(|value| bits(*value)), width, out);
            out.resize(end, 0);
        }
    }
}

/// Appends values of `width` bits each, with the least significant bit first.
pub(crate) fn pack(values: impl Iterator<Item = u16>, width: u32, out: &mut Vec<u8>) {
    let (mut buffer, mut bits) = (0u64, 0u32);
    for value in values {
        buffer |= u64::from(value) << bits;
        bits += width;
        if bits >= 32 {
            out.extend((buffer as u32).to_le_bytes());
            (buffer, bits) = (buffer >> 32, bits - 32);
        }
    }
    out.extend_from_slice(&buffer.to_le_bytes()[..bits.div_ceil(8) as usize]);
}
