//! Tests of Confluent's wire format.

use klamm_schema::{FramedPayload, Guid, SchemaId, Side, frame};

#[test]
fn reads_schema_id_from_payload_prefix() {
    let payload = frame(0x0102_0304, b"body");
    assert_eq!(payload, b"\0\x01\x02\x03\x04body");
    let framed = FramedPayload::parse(&payload, None).unwrap();
    assert_eq!((framed.id, &*framed.body()), (SchemaId::Id(0x0102_0304), &b"body"[..]));
    let payload = [&[1][..], &[7; 16]].concat();
    let framed = FramedPayload::parse(&payload, None).unwrap();
    assert_eq!((framed.id, framed.body().len()), (SchemaId::Guid(Guid([7; 16])), 0));
}

#[test]
fn header_id_takes_precedence_and_its_indexes_prefix_the_body() {
    let payload = frame(5, b"");
    for indexes in [&[][..], &[2, 4]] {
        let header = [&[1][..], &[7; 16], indexes].concat();
        let framed = FramedPayload::parse(&payload, Some(&header)).unwrap();
        assert_eq!(framed.id, SchemaId::Guid(Guid([7; 16])));
        assert_eq!(framed.body(), [indexes, &payload].concat());
    }
    assert_eq!(FramedPayload::parse(b"", Some(&frame(9, b""))).unwrap().id, SchemaId::Id(9));
}

#[test]
fn header_must_contain_exactly_the_id_and_indexes() {
    let fits = |rest: &[u8], has_indexes| {
        FramedPayload::parse(b"\0", Some(&frame(1, rest))).unwrap().check_header(has_indexes).is_ok()
    };
    assert!(fits(b"", false) && !fits(b"\0", false));
    assert!(fits(&[0], true) && fits(&[4, 2, 0x80, 1], true));
    for rest in [&[][..], &[2], &[2, 0x80], &[0, 8], &[2, 2, 8], &[0xff; 11]] {
        assert!(!fits(rest, true), "{rest:?}");
    }
    assert!(FramedPayload::parse(&frame(1, b"any"), None).unwrap().check_header(true).is_ok());
}

#[test]
fn rejects_truncated_and_unknown_prefixes() {
    for bytes in [&b""[..], &[0; 4], &[1; 16], &[2; 20], b"{\"a\":1}"] {
        assert!(FramedPayload::parse(bytes, None).unwrap_err().reason.contains("does not begin"));
        assert!(FramedPayload::parse(&frame(1, b""), Some(bytes)).unwrap_err().reason.contains("header"));
    }
}

#[test]
fn guids_are_written_as_uuids() {
    let text = "00010203-0405-0607-0809-0a0b0c0d0e0f";
    let guid = Guid(std::array::from_fn(|index| index as u8));
    assert_eq!(SchemaId::Guid(guid).to_string(), text);
    for same in [text.to_owned(), text.to_uppercase(), text.replace('-', "")] {
        assert_eq!(same.parse(), Ok(guid));
    }
    for bad in
        ["", &text[1..], &text.replacen('0', "+", 1), &format!("{text}-"), &text.replacen("3-", "-3", 1)]
    {
        assert!(bad.parse::<Guid>().is_err(), "{bad}");
    }
}

#[test]
fn key_and_value_have_standard_subject_and_header_names() {
    assert_eq!([Side::Key.subject("t"), Side::Value.subject("t")], ["t-key", "t-value"]);
    assert_eq!([Side::Key.header(), Side::Value.header()], ["__key_schema_id", "__value_schema_id"]);
}
