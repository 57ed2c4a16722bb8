//! Limits on the size and processing cost of schemas and records.

/// The maximum size of a schema's text, in bytes.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The maximum total size of a schema's text and the texts of all schemas that it refers to, each counted once.
pub const CLOSURE_BYTES_MAX: usize = 8 << 20;
/// The maximum number of schemas that one schema refers to, directly or indirectly.
pub const IMPORTS_MAX: usize = 1000;
/// The maximum length of a chain of references between schemas.
pub const IMPORT_DEPTH_MAX: usize = 64;
/// The maximum nesting depth of brackets in a schema's text, and of values in a record.
pub const DEPTH_MAX: usize = 100;
/// The maximum nesting depth of an Avro schema's types when its references are written out. It fits the longest chain of references.
pub(crate) const RESOLVED_DEPTH_MAX: usize = 4 * IMPORT_DEPTH_MAX;
/// The maximum number of incompatibilities that a compatibility check reports.
pub const INCOMPATIBILITIES_MAX: usize = 100;
/// The maximum size of one record as JSON, in bytes.
pub const RECORD_JSON_BYTES_MAX: usize = 64 << 20;
/// The maximum number of values in a record that is decoded to [`crate::Datum`]s.
pub const DATUMS_MAX: usize = 1 << 20;

/// In a JSON Schema, the maximum length of a chain of `$ref`, `allOf` and similar keywords that apply to the same value.
pub const JSON_KEYWORD_CHAIN_MAX: usize = 64;
/// In a JSON Schema, the maximum nesting depth of subschemas, counted through up to 8 consecutive references. If the schema uses
/// `unevaluatedProperties` or `unevaluatedItems`, 16 references are followed, and a subschema with such a keyword counts twice.
pub const JSON_NESTING_MAX: usize = 100;
/// In a JSON Schema, the maximum number of subschemas that apply to one value. Each counts once for every path that reaches it.
pub const JSON_SUBSCHEMAS_PER_VALUE_MAX: usize = 10_000;
/// In a JSON Schema, the maximum sum of the expansions of all subschemas, each counted as for `JSON_SUBSCHEMAS_PER_VALUE_MAX`.
pub const JSON_EXPANDED_SUBSCHEMAS_MAX: usize = 2_000_000;
/// The maximum number of `$dynamicAnchor` and `$recursiveAnchor` keywords in a JSON Schema and its references. The 2020-12 metaschema has
/// 8.
pub const JSON_DYNAMIC_ANCHORS_MAX: usize = 12;
/// The maximum total length of the JSON pointers of all values in a JSON Schema and its references, including their enclosing `$id`s.
pub const JSON_POINTER_BYTES_MAX: usize = 64 << 20;
/// The maximum number of distinct regular expressions in a JSON Schema and its references.
pub const JSON_PATTERNS_MAX: usize = 1000;
/// The maximum length of a regular expression in a schema that is being registered.
pub const JSON_PATTERN_BYTES_MAX: usize = 64 << 10;
/// The maximum number of named classes, such as `\w` and `\p{L}`, in one regular expression of a schema that is being registered.
pub const JSON_PATTERN_CLASSES_MAX: usize = 1000;
/// The maximum number of named classes in all distinct regular expressions of a schema that is being registered.
pub const JSON_PATTERN_CLASSES_TOTAL_MAX: usize = 5000;
/// The maximum number of character classes in all case-insensitive regular expressions of a schema that is being registered.
pub const JSON_CASE_INSENSITIVE_CLASSES_MAX: usize = 100;
/// The maximum total length of the translations of a schema's regular expressions to strict ECMA-262.
pub(crate) const JSON_TRANSLATED_PATTERNS_BYTES_MAX: usize = 4 << 20;
/// The memory budget that all compiled regular expressions of a schema share, in bytes.
pub const JSON_PATTERN_MEMORY_BYTES_MAX: usize = 64 << 20;
/// The maximum number of times that a pattern with lookaround or backreferences may backtrack on one string.
pub const JSON_BACKTRACKS_MAX: usize = 10_000;
/// The base budget of steps (accesses to values) for validating one record against a JSON Schema.
pub const JSON_VALIDATION_STEPS_BASE: usize = 1_000_000;
/// The steps that each byte of a record adds to the budget for its validation.
pub const JSON_VALIDATION_STEPS_PER_BYTE: usize = 100;
/// The most automaton states that matching one record's strings may visit in the worst case. It takes about ten seconds.
pub const JSON_PATTERN_STEPS_MAX: usize = 1_000_000_000;
/// The step budget for comparing two JSON Schemas. One pair of subschemas takes a few tens of steps.
pub const JSON_COMPARISON_STEPS_MAX: usize = 5_000_000;

/// Whether a schema is new or already registered. Registered schemas must still parse if they exceed the stricter limits for new ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    New,
    Registered,
}
