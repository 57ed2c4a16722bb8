//! Extracts the subject and the expiry time of a certificate.

use x509_parser::{
    asn1_rs::{Any, Class, Tag, ToDer as _},
    certificate::X509Certificate,
    prelude::FromDer as _,
    x509::AttributeTypeAndValue,
};

use crate::{BadPem, pem};

/// The object identifiers of the attributes that have a keyword in RFC 2253.
const ATTRIBUTE_KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.6", "C"),
    ("2.5.4.9", "STREET"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The ASN.1 string types whose bytes Java reads as UTF-8, regardless of their actual encoding.
const STRING_TAGS: [Tag; 6] = [
    Tag::Utf8String,
    Tag::PrintableString,
    Tag::Ia5String,
    Tag::T61String,
    Tag::GeneralString,
    Tag::BmpString,
];

/// Formats a certificate's subject like Java's `X500Principal.getName()`, as in `CN=alice,OU=sales`, so that Kafka's mapping rules match
/// it.
pub(crate) fn subject(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let mut parts = Vec::new();
    for set in certificate.subject().iter_rdn() {
        parts.push(set.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let (id, value) = (attribute.attr_type().to_id_string(), attribute.attr_value());
    Some(match ATTRIBUTE_KEYWORDS.iter().find(|(known, _)| *known == id) {
        Some((_, name)) => {
            format!("{name}={}", escaped_string_value(value).or_else(|| hex_der_value(value))?)
        }
        None => format!("{id}={}", hex_der_value(value)?),
    })
}

/// Returns the escaped text of a string attribute, or `None` if it is not a UTF-8 string. Java substitutes U+FFFD for invalid bytes, which
/// gives different subjects the same name.
fn escaped_string_value(value: &Any<'_>) -> Option<String> {
    let is_string = value.class() == Class::Universal && STRING_TAGS.contains(&value.tag());
    let value = std::str::from_utf8(value.data).ok().filter(|_| is_string)?;
    let blank = [' ', '\r'];
    let inner = value.len() - value.trim_start_matches(blank).len()..value.trim_end_matches(blank).len();
    let mut out = String::new();
    for (at, c) in value.char_indices() {
        match c {
            '\0' => out.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(c) || !inner.contains(&at) => out.extend(['\\', c]),
            _ => out.push(c),
        }
    }
    Some(out)
}

/// Formats a value as `#` and the hex of its DER encoding, including its tag and length.
fn hex_der_value(value: &Any<'_>) -> Option<String> {
    let digits = hex::encode(value.to_der_vec().ok()?);
    Some(format!("#{digits}"))
}

/// Returns the expiry time of the first certificate in a PEM text, in seconds since 1970.
///
/// # Errors
/// If there is no certificate.
pub fn expiry_time(pem: &[u8]) -> Result<i64, BadPem> {
    let all = pem::certificates(pem)?;
    let (_, certificate) = X509Certificate::from_der(&all[0]).map_err(BadPem::unfit)?;
    Ok(certificate.validity().not_after.timestamp())
}

#[cfg(test)]
#[test]
fn formats_attribute_values_like_java() {
    let check = |tag, bytes: &[u8], expected: &str| {
        let value = Any::from_tag_and_data(tag, bytes);
        assert_eq!(escaped_string_value(&value).or_else(|| hex_der_value(&value)).unwrap(), expected);
    };
    check(Tag::Utf8String, b"  a b  ", r"\ \ a b\ \ ");
    check(Tag::Utf8String, b"  ", r"\ \ ");
    check(Tag::Utf8String, b"#a=b,c+#", r"\#a\=b\,c\+\#");
    check(Tag::T61String, b"a_b", "a_b");
    check(Tag::BmpString, b"\0a\0b", r"\00a\00b");
    check(Tag::NumericString, b"1", "#120131");
    check(Tag::OctetString, &[0; 128], &format!("#048180{}", "00".repeat(128)));
    // This case deliberately differs from Java, which maps all non-ASCII Latin-1 letters to the same character.
    check(Tag::T61String, b"M\xfcl", "#14034dfc6c");
}
