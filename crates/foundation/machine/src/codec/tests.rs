//! The bytes and the refusals of each form of declaration.

use std::collections::BTreeMap;

use crate::{Codec, Corrupt, Format, TrueIfOne};

enum Strict {}

impl Format for Strict {
    fn flag(byte: u8) -> Result<bool, Corrupt> {
        if byte > 1 { Err(Corrupt::Malformed("a flag")) } else { Ok(byte == 1) }
    }
}

#[derive(Debug, PartialEq)]
struct Lock {
    port: u16,
    owner: Option<String>,
    is_shared: bool,
}

#[derive(Debug, PartialEq)]
enum Change {
    Locked(Lock),
    Counted { counts: BTreeMap<u8, u32>, is_final: bool },
    Cleared,
    Other(u8),
}

fn check_port(lock: &Lock) -> Result<(), Corrupt> {
    if lock.port == 0 { Err(Corrupt::Malformed("port 0")) } else { Ok(()) }
}

crate::codec! {
    in Strict;
    convert u16 => u32 { put: |port| u32::from(*port), get: |port| port.try_into().map_err(|_| Corrupt::Malformed("a port")) }
    #[check(check_port)]
    struct Lock { owner, port, is_shared as TrueIfOne }
    enum Change {
        1 => Locked(lock),
        3 => Counted { counts; is_final = true } if *is_final,
        2 => Counted { counts; is_final = false },
        4 | 200.. => Cleared,
        _ => Other(tag),
    };
    enum Result<u8, ()> { 0 => Ok(value), 1 => Err(error), } else Corrupt::Unknown("a result");
}

fn decode<T: Codec<Strict>>(bytes: &[u8]) -> Result<T, Corrupt> {
    Strict::from_bytes(bytes.to_vec().into())
}

#[test]
fn declarations_give_these_bytes() {
    let lock = Lock { port: 9, owner: Some("a".to_owned()), is_shared: true };
    let cases: [(Change, &[u8]); 5] = [
        (Change::Locked(lock), &[1, 1, 0, 0, 0, 1, b'a', 0, 0, 0, 9, 1]),
        (Change::Counted { counts: [(5, 6)].into(), is_final: false }, &[2, 0, 0, 0, 1, 5, 0, 0, 0, 6]),
        (Change::Counted { counts: [].into(), is_final: true }, &[3, 0, 0, 0, 0]),
        (Change::Cleared, &[4]),
        (Change::Other(77), &[77]),
    ];
    for (change, bytes) in cases {
        assert_eq!(Strict::to_bytes(&change), bytes);
        assert_eq!(decode(bytes), Ok(change));
        assert!((0..bytes.len()).all(|end| decode::<Change>(&bytes[..end]).is_err()), "cut short");
        assert_eq!(decode::<Change>(&[bytes, &[0]].concat()), Err(Corrupt::Malformed("bytes left over")));
    }
    assert_eq!(decode(&[201]), Ok(Change::Cleared));
}

#[test]
fn invalid_values_are_refused() {
    assert_eq!(decode::<Lock>(&[2]), Err(Corrupt::Malformed("a flag")));
    assert_eq!(decode::<Lock>(&[0, 0, 1, 0, 0, 0]), Err(Corrupt::Malformed("a port")));
    assert_eq!(decode::<Lock>(&[0; 6]), Err(Corrupt::Malformed("port 0")));
}

#[test]
fn counts_are_bounded_by_the_size_of_the_items() {
    assert_eq!(<Lock as Codec<Strict>>::BYTES_MIN, 6);
    let one_byte_short = [&[0, 0, 0, 2][..], &[0; 11]].concat();
    assert_eq!(decode::<Vec<Lock>>(&one_byte_short), Err(Corrupt::Malformed("a count beyond the bytes")));
    // A later release's variant may have no fields, and must not look like damage.
    assert_eq!(decode::<Vec<Result<u8, ()>>>(&[0, 0, 0, 1, 9]), Err(Corrupt::Unknown("a result")));
}
