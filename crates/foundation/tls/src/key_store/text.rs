//! Encodes the contents of stores as PEM, and parses the PEM that rustls can't read: encrypted keys, and text that has lost its line
//! breaks.

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::StoreError;

const PEM_BEGIN_PREFIX: &str = "-----BEGIN ";
const PEM_LINE_CHARS: usize = 64;

pub(super) fn is_pem(bytes: &[u8]) -> bool {
    String::from_utf8_lossy(bytes).contains(PEM_BEGIN_PREFIX)
}

/// Encodes each DER item as a PEM section with this label.
pub(super) fn encode(label: &str, items: &[impl AsRef<[u8]>]) -> Vec<u8> {
    items.iter().flat_map(|der| format_pem_section(label, &STANDARD.encode(der))).collect()
}

/// Restores the line breaks of PEM from a Kafka setting such as `ssl.keystore.key`, where they are replaced by spaces or missing.
pub fn rewrap_pem(text: &str) -> Vec<u8> {
    pem_sections(text).flat_map(|(label, body)| format_pem_section(label, &body)).collect()
}

pub(super) fn has_key(pem: &[u8]) -> bool {
    pem_sections(&String::from_utf8_lossy(pem)).any(|(label, _)| label.ends_with("PRIVATE KEY"))
}

/// Returns only the certificate sections of a PEM text.
pub(super) fn certificates(pem: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(pem);
    let certificates = pem_sections(&text).filter(|(label, _)| *label == "CERTIFICATE");
    certificates.flat_map(|(label, body)| format_pem_section(label, &body)).collect()
}

/// Returns the DER of the first private key, if that key is encrypted.
pub(super) fn encrypted_key(pem: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
    let text = String::from_utf8_lossy(pem);
    match pem_sections(&text).find(|(label, _)| label.ends_with("PRIVATE KEY")) {
        Some(("ENCRYPTED PRIVATE KEY", body)) => {
            STANDARD.decode(body).map(Some).map_err(|_| StoreError::Damaged("a PEM key"))
        }
        Some((_, body)) if body.starts_with("Proc-Type:") => Err(StoreError::TraditionalEncryption),
        _ => Ok(None),
    }
}

/// Iterates over the PEM sections, yielding each label and its body without white space.
fn pem_sections(text: &str) -> impl Iterator<Item = (&str, String)> {
    text.split(PEM_BEGIN_PREFIX).skip(1).map(|section| {
        let (label, rest) = section.split_once("-----").unwrap_or(("", section));
        let body = rest.split_once("-----END").map_or(rest, |(body, _)| body);
        (label, body.split_whitespace().collect())
    })
}

fn format_pem_section(label: &str, base64: &str) -> Vec<u8> {
    let lines = base64.as_bytes().chunks(PEM_LINE_CHARS).collect::<Vec<_>>().join(&b'\n');
    [
        format!("{PEM_BEGIN_PREFIX}{label}-----\n").into_bytes(),
        lines,
        format!("\n-----END {label}-----\n").into_bytes(),
    ]
    .concat()
}
