"""The generator of pins, on a small workspace."""

from pathlib import Path
from subprocess import CalledProcessError

import pytest
from rust_names import Workspace
from rust_pins import pins


def pins_of(root: Path, client: str, model: str = "") -> list[str]:
    for name, source in {"klamm": "", "klamm-store": "", "klamm-client": client, "klamm-model": model}.items():
        (root / "crates" / name / "src").mkdir(parents=True)
        (root / "crates" / name / "Cargo.toml").write_text(f'[package]\nname = "{name}"')
        (root / "crates" / name / "src/lib.rs").write_text(source)
    return [pin.code.replace("klamm_client::", "c::").replace("klamm_client_", "") for pin in pins(Workspace(root))]


@pytest.mark.parametrize(
    ("source", "pin"),
    [
        ("pub struct A { pub x: u8 }", "fn A(x: u8) -> c::A { c::A { x } }"),
        ("pub struct A { pub x: u8, y: u8 }", "fn A_field_x(it: &c::A) { let _: *const u8 = &raw const it.x; }"),
        ("#[derive(Clone)] pub struct A;", "fn A_traits(it: c::A) -> impl Clone + Send + Sync { it }"),
        ("pub enum E { A(u8), B }", "fn E_A(field0: u8) -> c::E { c::E::A(field0) }"),
        ("pub enum E { A(u8), B }", "fn E_is_exhaustive(it: c::E) { match it { c::E::A { .. } => (), c::E::B { .. } => (), } }"),
        ("pub struct A; unsafe impl Send for A {}", "fn A_is_Send(it: c::A) -> impl Send { it }"),
        ("pub const ALL: [&str; 2] = [];", "const fn ALL() -> &'static [&'static str] { &c::ALL }"),
        (
            "mod a { use std::time::Duration as D; pub fn f(t: D) {} } pub use a::f;",
            "fn f(t: std::time::Duration) { c::f(t) }",
        ),
        (
            "pub struct A; impl A { pub fn f(&self, k: &str) -> &str {} }",
            "fn A_f<'this>(this: &'this c::A, k: &str) -> &'this str { <c::A>::f(this, k) }",
        ),
        (
            "type R<T> = Option<T>; pub async fn f() -> R<u8> {}",
            "fn f() -> impl Future<Output = Option<u8>> + Send { c::f() }",
        ),
        ("pub fn f(g: fn(k: &str) -> &str) {}", "fn f(g: fn(k: &str) -> &str) { c::f(g) }"),
        ("pub const A: &str = S; pub fn f(a: [u8; A.len()]) {}", "fn f(a: [u8; c::A.len()]) { c::f(a) }"),
        ("pub fn f() -> Vec<url::Url> {}", "fn f() { let _: Vec<_> = c::f(); }"),
        (
            "pub trait T { fn a(&self, x: u8); fn b(&self) {} }",
            "mod T_required { #[derive(Debug)] struct Mine; impl c::T for Mine { fn a(&self, _: u8) { unreachable!() } } }",
        ),
    ],
)
def test_pin(tmp_path: Path, source: str, pin: str) -> None:
    assert pin in pins_of(tmp_path, source)


def test_private_items_have_no_pins(tmp_path: Path) -> None:
    source = 'fn a() {} pub(crate) fn b() {} mod c { pub fn d() {} } #[cfg(test)] pub fn e() {} #[cfg(feature = "planted")] pub fn f() {}'
    assert pins_of(tmp_path, source) == []


def test_hidden_items_have_no_pins(tmp_path: Path) -> None:
    source = "#[doc(hidden)] pub fn a(_: klamm_model::Slot) {} mod b { pub struct B; } #[doc(hidden)] pub use b::B;"
    assert pins_of(tmp_path, source, "pub struct Slot(pub u64);") == []


def test_only_reached_types_of_other_crates_are_pinned(tmp_path: Path) -> None:
    found = "\n".join(pins_of(tmp_path, "pub fn f(_: klamm_model::Slot) {}", "pub struct Slot(pub u64); pub struct Other;"))
    assert "klamm_model::Slot(field0)" in found
    assert "Other" not in found


def test_unknown_item_is_refused(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(CalledProcessError):
        pins_of(tmp_path, "pub union U { a: u8 }")
    assert "unknown item" in capfd.readouterr().err


def test_unknown_macro_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="expand items!"):
        pins_of(tmp_path, "items! { A B }")
