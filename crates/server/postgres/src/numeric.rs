//! The binary format of `numeric`: the digit count, the weight of the first digit, the sign, the scale, and the digits in base 10,000. No
//! I/O.

use bytes::{Buf as _, BufMut as _};

const NEGATIVE_SIGN: u16 = 0x4000;
const NON_FINITE_SIGNS: [(u16, &str); 3] = [(0xC000, "NaN"), (0xD000, "Infinity"), (0xF000, "-Infinity")];

/// Formats `integer` divided by 10 to the power of `scale` as a decimal number.
pub(crate) fn format_decimal(integer: &str, scale: i8) -> String {
    let (sign, digits) = integer.split_at(usize::from(integer.starts_with('-')));
    let places = usize::from(scale.unsigned_abs());
    if scale <= 0 {
        return format!("{integer}{}", "0".repeat(if digits == "0" { 0 } else { places }));
    }
    let padded = format!("{digits:0>0$}", places + 1);
    let (whole, fraction) = padded.split_at(padded.len() - places);
    format!("{sign}{whole}.{fraction}")
}

/// Appends the binary encoding of a decimal number, which must come from `format_decimal`.
pub(crate) fn encode(text: &str, out: &mut Vec<u8>) {
    let unsigned = text.trim_start_matches('-');
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let (before, after) = (whole.len().next_multiple_of(4), fraction.len().next_multiple_of(4));
    let aligned = format!("{whole:0>before$}{fraction:0<after$}");
    let group = |digits: &[u8]| digits.iter().fold(0, |sum, digit| sum * 10 + u16::from(digit - b'0'));
    let groups: Vec<_> = aligned.as_bytes().chunks(4).map(group).collect();
    let end = groups.iter().rposition(|group| *group != 0).map_or(0, |last| last + 1);
    let first = groups.iter().position(|group| *group != 0);
    let significant = &groups[first.unwrap_or(0)..end];
    out.put_u16(significant.len() as u16);
    out.put_i16(first.map_or(0, |first| (before / 4) as i16 - 1 - first as i16));
    out.put_u16(if text.starts_with('-') { NEGATIVE_SIGN } else { 0 });
    out.put_u16(fraction.len() as u16);
    significant.iter().for_each(|group| out.put_u16(*group));
}

/// Decodes a binary `numeric` to decimal text. Returns `None` if it is malformed, or far outside the range of every supported type.
pub(crate) fn decode(mut bytes: &[u8]) -> Option<String> {
    /// The maximum number of base-10,000 digits on each side of the decimal point, which is enough for any double.
    const DIGIT_GROUPS_MAX: i32 = 100;
    let (count, weight) = (i32::from(bytes.try_get_u16().ok()?), i32::from(bytes.try_get_i16().ok()?));
    let (sign, scale) = (bytes.try_get_u16().ok()?, i32::from(bytes.try_get_u16().ok()?));
    if let Some((_, word)) = NON_FINITE_SIGNS.iter().find(|(known, _)| *known == sign) {
        return Some((*word).to_owned());
    }
    let groups: Vec<_> = bytes.as_chunks().0.iter().map(|pair| u16::from_be_bytes(*pair)).collect();
    let last = (count - 1).max(weight + (scale + 3) / 4);
    if bytes.len() != count as usize * 2
        || sign & !NEGATIVE_SIGN != 0
        || groups.iter().any(|group| *group > 9999)
        || weight.max(last - weight) > DIGIT_GROUPS_MAX
    {
        return None;
    }
    let group = |at| format!("{:04}", usize::try_from(at).ok().and_then(|at| groups.get(at)).unwrap_or(&0));
    let (whole, fraction): (String, String) =
        ((0..=weight).map(group).collect(), (weight + 1..=last).map(group).collect());
    let places = fraction.trim_end_matches('0').len().max(scale as usize);
    Some(format!("{}0{whole}.{}", if sign == NEGATIVE_SIGN { "-" } else { "" }, &fraction[..places]))
}
