//! The released storage traits gain no methods, and the internal ones no defaults.

/// Returns the lines of the declarations of all traits in a source file.
fn trait_lines(source: &str) -> impl Iterator<Item = &str> {
    source
        .split("\npub trait ")
        .skip(1)
        .flat_map(|rest| rest.lines().skip(1).take_while(|line| line.starts_with(' ') || line.is_empty()))
}

#[test]
fn released_traits_gain_no_methods() {
    let sources = [
        include_str!("../../src/driver.rs"),
        include_str!("../../src/segments.rs"),
        include_str!("../../src/snapshots.rs"),
    ];
    let is_method = |line: &&str| line.starts_with("    fn ") || line.starts_with("    async fn ");
    assert_eq!(sources.map(|source| trait_lines(source).filter(is_method).count()), [15, 38, 6]);
}

#[test]
fn internal_traits_have_no_defaults() {
    let sources = [
        include_str!("../../src/internal/journal.rs"),
        include_str!("../../src/internal/segments.rs"),
        include_str!("../../src/internal/chunks.rs"),
    ];
    for line in sources.into_iter().flat_map(trait_lines) {
        assert!(!line.ends_with(['{', '}']), "{line}");
    }
}
