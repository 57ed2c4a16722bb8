//! The committed generated code is what the schemas give.

#[test]
fn generated_is_current() {
    if let Err(stale) = xtask::protocol::check(&xtask::root()) {
        panic!("{stale}");
    }
}
