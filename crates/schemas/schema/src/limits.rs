//! What a schema or a record may cost.

/// The bytes of a schema's text.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The bytes of a schema's text together with all that it refers to, each counted once.
pub const CLOSURE_BYTES_MAX: usize = 8 << 20;
/// The schemas that one refers to, directly or not.
pub const IMPORTS_MAX: usize = 1000;
/// The length of a chain of references.
pub const IMPORT_DEPTH_MAX: usize = 64;
/// How deep brackets nest in a schema's text, and values in a record.
pub const DEPTH_MAX: usize = 100;
/// The reasons that a compatibility check reports.
pub const REASONS_MAX: usize = 100;
/// The bytes of one record as JSON.
pub const JSON_BYTES_MAX: usize = 64 << 20;

/// In a JSON Schema, the length of a chain of `$ref`, `allOf` and the like that stays at one value.
pub const JSON_CHAIN_MAX: usize = 64;
/// In a JSON Schema, how deep subschemas nest through up to 8 references in a row. With `unevaluatedProperties` or `unevaluatedItems`
/// it is 16 references, and a subschema that has one counts twice.
pub const JSON_NESTING_MAX: usize = 100;
/// In a JSON Schema, the subschemas that apply to one value, each as often as there are ways to it.
pub const JSON_EXPANSION_MAX: usize = 10_000;
/// The sum of that number over all subschemas.
pub const JSON_EXPANSION_TOTAL_MAX: usize = 2_000_000;
/// In a JSON Schema with its references, the uses of `$dynamicAnchor` and `$recursiveAnchor`. The metaschema of 2020-12 has 8.
pub const JSON_DYNAMIC_ANCHORS_MAX: usize = 12;
/// In a JSON Schema with its references, the bytes of the JSON pointers of all values, each with the ids around it.
pub const JSON_POINTER_BYTES_MAX: usize = 64 << 20;
/// In a JSON Schema with its references, the different regular expressions.
pub const JSON_PATTERNS_MAX: usize = 1000;
/// In a schema that is being registered, the length of a regular expression.
pub const JSON_PATTERN_BYTES_MAX: usize = 64 << 10;
/// In a schema that is being registered, the named classes of one regular expression, such as `\w` and `\p{L}`.
pub const JSON_PATTERN_CLASSES_MAX: usize = 1000;
/// The sum of that number over its different regular expressions.
pub const JSON_PATTERN_CLASSES_TOTAL_MAX: usize = 5000;
/// In a schema that is being registered, the character classes in all regular expressions that ignore case.
pub const JSON_FOLDED_CLASSES_MAX: usize = 100;
/// The memory that the automata of a schema's regular expressions share.
pub const JSON_PATTERN_MEMORY_BYTES_MAX: usize = 64 << 20;
/// How often a pattern with lookaround or backreferences may backtrack in one string.
pub const JSON_BACKTRACKS_MAX: usize = 10_000;
/// The looks at values that the check of any record against a JSON Schema may take.
pub const JSON_STEPS_BASE: usize = 1_000_000;
/// The further looks for each byte of the record.
pub const JSON_STEPS_PER_BYTE: usize = 100;
/// The steps of comparing two JSON Schemas. A pair of subschemas takes some tens.
pub const JSON_COMPARISON_STEPS_MAX: usize = 5_000_000;

/// Where a schema comes from. A registry may hold schemas that exceed the limits for new ones, and they must still parse.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    New,
    Registered,
}
