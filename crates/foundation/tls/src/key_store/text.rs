//! The PEM that stores are turned into, and the PEM that rustls does not read: encrypted keys, and text that lost its line breaks.

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::StoreError;

const BEGIN: &str = "-----BEGIN ";
const LINE_CHARS: usize = 64;

pub(super) fn is_pem(bytes: &[u8]) -> bool {
    String::from_utf8_lossy(bytes).contains(BEGIN)
}

/// One section for each item.
pub(super) fn encode(label: &str, items: &[impl AsRef<[u8]>]) -> Vec<u8> {
    items.iter().flat_map(|der| section(label, &STANDARD.encode(der))).collect()
}

/// PEM with its line breaks, from a value of Kafka's such as `ssl.keystore.key`, where they are spaces or missing.
pub fn rewrap_pem(text: &str) -> Vec<u8> {
    sections(text).flat_map(|(label, body)| section(label, &body)).collect()
}

pub(super) fn has_key(pem: &[u8]) -> bool {
    sections(&String::from_utf8_lossy(pem)).any(|(label, _)| label.ends_with("PRIVATE KEY"))
}

/// The certificates without the key.
pub(super) fn certificates(pem: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(pem);
    let certificates = sections(&text).filter(|(label, _)| *label == "CERTIFICATE");
    certificates.flat_map(|(label, body)| section(label, &body)).collect()
}

/// The DER of the first key, if that is encrypted.
pub(super) fn encrypted_key(pem: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
    let text = String::from_utf8_lossy(pem);
    match sections(&text).find(|(label, _)| label.ends_with("PRIVATE KEY")) {
        Some(("ENCRYPTED PRIVATE KEY", body)) => {
            STANDARD.decode(body).map(Some).map_err(|_| StoreError::Damaged("a PEM key"))
        }
        Some((_, body)) if body.starts_with("Proc-Type:") => Err(StoreError::TraditionalEncryption),
        _ => Ok(None),
    }
}

/// Each section's label, and its body without white space.
fn sections(text: &str) -> impl Iterator<Item = (&str, String)> {
    text.split(BEGIN).skip(1).map(|section| {
        let (label, rest) = section.split_once("-----").unwrap_or(("", section));
        let body = rest.split_once("-----END").map_or(rest, |(body, _)| body);
        (label, body.split_whitespace().collect())
    })
}

fn section(label: &str, base64: &str) -> Vec<u8> {
    let lines = base64.as_bytes().chunks(LINE_CHARS).collect::<Vec<_>>().join(&b'\n');
    [format!("{BEGIN}{label}-----\n").into_bytes(), lines, format!("\n-----END {label}-----\n").into_bytes()]
        .concat()
}
