//! The placeholder for a large value that an update has left unchanged: PostgreSQL's TOAST, and the LOBs of other databases.

/// The default of `unavailable.value.placeholder`. An array of integers or dates has its bytes as elements.
pub const TEXT: &str = "__debezium_unavailable_value";
const BASE64: &str = "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==";
/// The only element of an array of UUIDs.
const UUID: &str = "b68a35a7-17ad-35b3-af2a-ae46edb4545a";
/// An hstore as JSON.
const HSTORE: &str = r#"{"__debezium_unavailable_value":"__debezium_unavailable_value"}"#;

/// Returns true if a string or a byte array is the placeholder. So is a collection that has only this value.
pub fn is_text(bytes: &[u8]) -> bool {
    [TEXT, BASE64, UUID, HSTORE].iter().any(|form| form.as_bytes() == bytes)
}

/// Returns true if a value in JSON is the placeholder.
pub fn is_json(json: &str) -> bool {
    let inner = json
        .trim_matches(|character: char| "[]{}\"\\".contains(character) || character.is_ascii_whitespace());
    let is_entry = || inner.split(':').map(|part| part.trim_matches(['"', '\\', ' '])).eq([TEXT, TEXT]);
    let is_bytes = || {
        inner
            .split(',')
            .map(|byte| byte.trim().parse().ok())
            .eq(TEXT.bytes().map(|byte| Some(f64::from(byte))))
    };
    is_text(inner.as_bytes()) || inner.starts_with(TEXT) && is_entry() || json.starts_with('[') && is_bytes()
}
