//! Reads and writes Protobuf's wire format, independently of any schema.

use crate::Mismatch;

/// The wire type in a field's tag, which determines how its value is encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WireType {
    Varint = 0,
    Fixed64 = 1,
    Delimited = 2,
    Group = 3,
    Fixed32 = 5,
}

/// The wire type of the tag that ends a group.
pub(super) const END_GROUP_WIRE_TYPE: u64 = 4;

impl WireType {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Varint => "a varint",
            Self::Fixed64 => "8 fixed bytes",
            Self::Delimited => "bytes with a length",
            Self::Group => "a group",
            Self::Fixed32 => "4 fixed bytes",
        }
    }

    /// Returns whether this is a numeric wire type, whose repeated values may be packed.
    pub(super) fn is_number(self) -> bool {
        !matches!(self, Self::Delimited | Self::Group)
    }
}

/// An undecoded field value. Numeric wire types use `bits`, and the others use `bytes`.
#[derive(Clone, Copy)]
pub(super) struct WireValue<'a> {
    pub(super) wire: WireType,
    pub(super) bits: u64,
    pub(super) bytes: &'a [u8],
}

/// A reader of a message's fields. It holds the unread bytes.
pub(super) struct FieldReader<'a>(pub(super) &'a [u8]);

impl<'a> FieldReader<'a> {
    pub(super) fn varint(&mut self) -> Result<u64, Mismatch> {
        let mut value = 0;
        for (index, byte) in self.0.iter().enumerate() {
            if index == 9 && *byte > 1 {
                return Err(Mismatch::new("a varint has more than 64 bits"));
            }
            value |= u64::from(byte & 0x7f) << (7 * index);
            if *byte < 0x80 {
                self.0 = &self.0[index + 1..];
                return Ok(value);
            }
        }
        Err(Mismatch::new("the bytes end within a varint"))
    }

    fn take(&mut self, length: u64) -> Result<&'a [u8], Mismatch> {
        let split = usize::try_from(length).ok().and_then(|length| self.0.split_at_checked(length));
        let (taken, rest) = split.ok_or_else(|| {
            Mismatch::new(format!("a value has {length} bytes, but only {} are left", self.0.len()))
        })?;
        self.0 = rest;
        Ok(taken)
    }

    /// Reads a tag, and returns its field number and wire type. The wire type is `None` for the end of a group.
    fn tag(&mut self) -> Result<(u32, Option<WireType>), Mismatch> {
        let tag = self.varint()?;
        let wire = match tag & 7 {
            0 => Some(WireType::Varint),
            1 => Some(WireType::Fixed64),
            2 => Some(WireType::Delimited),
            3 => Some(WireType::Group),
            END_GROUP_WIRE_TYPE => None,
            5 => Some(WireType::Fixed32),
            other => {
                return Err(Mismatch::new(format!("a tag has the wire type {other}, which does not exist")));
            }
        };
        match u32::try_from(tag) {
            Ok(tag @ 8..) => Ok((tag >> 3, wire)),
            _ => Err(Mismatch::new(format!("a tag has the number {}, which no field can have", tag >> 3))),
        }
    }

    /// Reads the next field's number and wire type. An end-of-group tag is an error.
    pub(super) fn key(&mut self) -> Result<(u32, WireType), Mismatch> {
        let (number, wire) = self.tag()?;
        Ok((number, wire.ok_or_else(|| Mismatch::new(format!("the group {number} ends without a start")))?))
    }

    /// Reads the value that follows a field's tag.
    pub(super) fn value(&mut self, number: u32, wire: WireType) -> Result<WireValue<'a>, Mismatch> {
        let little_endian = |bytes: &[u8]| bytes.iter().rfold(0, |bits, byte| bits << 8 | u64::from(*byte));
        let (bits, bytes) = match wire {
            WireType::Varint => (self.varint()?, &[][..]),
            WireType::Fixed64 => (little_endian(self.take(8)?), &[][..]),
            WireType::Fixed32 => (little_endian(self.take(4)?), &[][..]),
            WireType::Delimited => (0, self.varint().and_then(|length| self.take(length))?),
            WireType::Group => (0, self.group(number)?),
        };
        Ok(WireValue { wire, bits, bytes })
    }

    pub(super) fn field(&mut self) -> Result<(u32, WireValue<'a>), Mismatch> {
        let (number, wire) = self.key()?;
        Ok((number, self.value(number, wire)?))
    }

    /// Reads a group's content and its end tag. The end tags of nested groups are checked only when those groups are read.
    fn group(&mut self, number: u32) -> Result<&'a [u8], Mismatch> {
        let (start, mut inner) = (self.0, 0_usize);
        while !self.0.is_empty() {
            let length = start.len() - self.0.len();
            match self.tag()? {
                (ended, None) if inner == 0 && ended == number => return Ok(&start[..length]),
                (_, None) if inner == 0 => break,
                (_, None) => inner -= 1,
                (_, Some(WireType::Group)) => inner += 1,
                (number, Some(wire)) => _ = self.value(number, wire)?,
            }
        }
        Err(Mismatch::new(format!("the group {number} has no end")))
    }
}

pub(super) fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)).cast_unsigned()
}

pub(super) fn unzigzag(bits: u64) -> i64 {
    (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed()
}

pub(super) fn put_varint(out: &mut Vec<u8>, value: u64) {
    prost::encoding::encode_varint(value, out);
}

/// Writes a value without a tag.
pub(super) fn put_value(out: &mut Vec<u8>, raw: WireValue) {
    match raw.wire {
        WireType::Varint => put_varint(out, raw.bits),
        WireType::Fixed64 => out.extend(raw.bits.to_le_bytes()),
        WireType::Fixed32 => out.extend(&raw.bits.to_le_bytes()[..4]),
        WireType::Delimited => put_varint(out, raw.bytes.len() as u64),
        WireType::Group => {}
    }
    out.extend_from_slice(raw.bytes);
}

pub(super) fn put_field(out: &mut Vec<u8>, number: u32, raw: WireValue) {
    put_varint(out, u64::from(number) << 3 | raw.wire as u64);
    put_value(out, raw);
    if raw.wire == WireType::Group {
        put_varint(out, u64::from(number) << 3 | END_GROUP_WIRE_TYPE);
    }
}

pub(super) fn put_bytes(out: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    put_field(out, number, WireValue { wire: WireType::Delimited, bits: 0, bytes });
}

/// Encodes the message indexes that identify a record's message: their count and then each index, as zigzag varints. The first message is
/// encoded as a single 0.
pub(super) fn encode_message_indexes(indexes: &[usize]) -> Vec<u8> {
    let indexes = if indexes == [0] { &[] } else { indexes };
    let mut out = Vec::new();
    [indexes.len()].iter().chain(indexes).for_each(|number| put_varint(&mut out, zigzag(*number as i64)));
    out
}
