//! No modules of a product crate or a test suite import each other, and the check finds those that do.

use xtask::{cycles, root};

#[test]
fn the_product_and_its_tests_have_no_cycles() {
    cycles::run(&root()).unwrap_or_else(|found| panic!("\n{found}"));
}

#[test]
fn cycles_are_found_however_they_are_written() {
    for (a, b, c, expected) in [
        ("use crate::b::B;", "use crate::{Root, a::{self, A}};", "", Some("a -> b -> a")),
        ("fn f() { super::b::g() }", "use crate::{\n    a::A,\n};", "", Some("a -> b -> a")),
        ("use crate::b::B;", "", "use super::super::a::A;", Some("a -> b -> b::c -> a")),
        ("use crate::b::B;", "", "use super::B;", None),
        ("use crate::b::B;", "// crate::a::A", "", None),
        ("use crate::b::B;", "use other_crate::a::A;", "", None),
        ("use crate::b::B;", "#[cfg(test)]\nmod tests {\n    use crate::a::A;\n}", "", None),
        ("use crate::b::B;", "#[cfg(test)]\nmod tests;\nuse crate::a::A;", "", Some("a -> b -> a")),
    ] {
        let files = [("lib.rs", ""), ("a.rs", a), ("b.rs", b), ("b/01_c.rs", c)];
        let found = cycles::find(&files.map(|(path, text)| (path.to_owned(), text.to_owned())).into());
        assert_eq!(Vec::from_iter(&found), Vec::from_iter(expected), "{files:?}");
    }
}
