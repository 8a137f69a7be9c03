"""The guard finds each kind of break in a real crate, and lets harmless changes pass."""

import os
import subprocess

import pytest
from check import COMPILER, HERE
from surface import Surface, Workspace

pytestmark = pytest.mark.skipif(
    not subprocess.check_output(["rustc", "--version"], text=True).startswith(COMPILER), reason=f"it needs {COMPILER}x"
)

BEFORE = """
mod inner {
    #[derive(Clone)] pub struct Plain { pub count: u32 }
    pub struct Handle { secret: u8 }
    impl Handle { pub const fn size(&self, unit: u8) -> Option<Plain> { None } }
}
pub use inner::{Handle, Plain};
#[non_exhaustive] pub enum Kind { First(u8), Second }
pub trait Plugin { fn name(&self) -> String; }
pub type Size = u64;
pub async fn run<T: Send>(size: Size, item: T) {}
#[doc(hidden)] pub fn hidden() {}
#[doc(hidden)] pub mod internal { pub fn ours() {} }
"""

BREAKS = {
    "a field's type": ("count: u32", "count: u64"),
    "one more field": ("count: u32", "count: u32, pub more: u8"),
    "a first private field": ("count: u32", "count: u32, more: u8"),
    "non_exhaustive": ("pub struct Plain", "#[non_exhaustive] pub struct Plain"),
    "a derive": ("#[derive(Clone)]", ""),
    "Send": ("secret: u8", "secret: std::rc::Rc<u8>"),
    "an argument": ("unit: u8", "unit: u16"),
    "a result": ("Option<Plain>", "Option<Handle>"),
    "a receiver": ("size(&self", "size(&mut self"),
    "const": ("const fn", "fn"),
    "a private method": ("pub const fn", "pub(crate) const fn"),
    "a path": ("{Handle, Plain}", "Plain"),
    "one more variant": ("Second", "Second, Third"),
    "the order of variants": ("First(u8), Second", "Second, First(u8)"),
    "a variant's content": ("First(u8)", "First(i8)"),
    "a required method": ("-> String;", "-> String; fn more(&self);"),
    "dyn": ("-> String;", "-> String; fn more<T>(&self) {}"),
    "a supertrait": ("Plugin {", "Plugin: Sync {"),
    "an alias": ("Size = u64", "Size = u32"),
    "async": ("async fn", "fn"),
    "a bound": ("T: Send", "T: Send + Sync"),
    "a hidden item": ("fn hidden", "fn gone"),
}

HARMLESS = {
    "another file": ("inner", "released"),
    "a shorter path": ("{Handle, Plain}", "{Handle, Plain, Plain as P}"),
    "an alias in place of a path": ("{Handle, Plain};", "Handle; pub type Plain = inner::Plain;"),
    "an argument's name": ("unit:", "per:"),
    "one more private field": ("secret: u8", "secret: u8, more: u8"),
    "a provided method": ("-> String;", "-> String; fn more(&self) {}"),
    "an internal item": ("fn ours", "fn gone"),
}


def documented(folder, source):
    (folder / "sample.rs").write_text(source)
    subprocess.run([HERE / "rustdoc", "--edition=2024", "sample.rs"], cwd=folder, env={**os.environ, "NBOS_API_FOLDER": "."}, check=True)
    return Workspace(folder)


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    return Surface(documented(tmp_path_factory.mktemp("released"), BEFORE)).lines


@pytest.mark.parametrize("change", BREAKS | HARMLESS)
def test_only_a_break_takes_a_line_away(change, released, tmp_path):
    old, new = (BREAKS | HARMLESS)[change]
    assert old in BEFORE
    gone = released - Surface(documented(tmp_path, BEFORE.replace(old, new)), released).lines
    assert bool(gone) == (change in BREAKS), gone
