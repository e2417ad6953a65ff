"""Releases a small workspace, changes it, and checks the report. It uses the real cargo and rustdoc."""
import os
import tempfile
import unittest
from pathlib import Path
from unittest.mock import Mock, patch

from check import check, unlisted_releases
from rustdoc import Crate, UnknownFormat, Workspace
from surface import Surface

MANIFEST = '[package]\nname = "{}"\nedition = "2024"\n[lib]\npath = "lib.rs"\ntest = false\n'
RELEASED = {
    "Cargo.toml": '[workspace]\nresolver = "3"\nmembers = ["crates/server", "engine"]',
    "engine/Cargo.toml": MANIFEST.format("engine"),
    "crates/server/Cargo.toml": MANIFEST.format("server") + '[dependencies]\nengine.path = "../../engine"\n[features]\ntls = []',
    "crates/server/lib.rs": """
        pub fn broker() -> engine::Shared<engine::Broker> { todo!() }
        pub fn limits() -> engine::Limits { todo!() }
        #[cfg(feature = "tls")] #[doc(hidden)] pub fn secure() {}
        pub struct Flags { pub port: u16 }
        pub enum Kept { Disk }
        #[non_exhaustive] pub enum Error { Busy }
        pub trait Host { fn name(&self); }
    """,
    "engine/lib.rs": """
        #![allow(warnings)]
        pub type Shared<T> = std::sync::Arc<T>;
        pub struct Limits { pub bytes: u64 }
        pub struct Broker { pub log: Box<dyn Log>, pub state: State }
        pub struct State(u8);
        impl State { pub fn new() {} pub fn len(&self) {} }
        pub trait Log: Writer + Reader { fn topic(&self) -> Topic; }
        pub trait Reader { fn read(&self); }
        pub trait Writer { fn write(&self); }
        pub struct Topic;
        impl std::ops::Deref for Topic { type Target = inner::State; fn deref(&self) -> &inner::State { todo!() } }
        mod inner { pub enum State { Open } impl State { pub fn len(&self) { /* inner */ } } }
    """,
}
REMOVAL = {"pub fn len(&self) { /* inner */ }": ""}
MISSING = "Released in 1.0, but now missing. Bring it back:\n"


def surface_after(changes: dict[str, str]) -> Surface:
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder).resolve()
        for name, text in RELEASED.items():
            for old, new in changes.items():
                text = text.replace(old, new)
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
        with patch.dict(os.environ, CARGO_TARGET_DIR=str(root / "target")):
            return Surface(Workspace(root))


class CheckTest(unittest.TestCase):
    released: Surface

    @classmethod
    def setUpClass(cls) -> None:
        cls.released = surface_after({})

    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        check(self.released, self.folder, record=True)
        (self.folder / "unreleased.txt").rename(self.folder / "1.0.txt")

    def test_only_an_exception_excuses_a_removed_method(self) -> None:
        surface = surface_after(REMOVAL)
        lines = "@State#2\n  fn len(&self)\n"
        self.assertEqual(check(surface, self.folder, record=True), [MISSING + lines])
        (self.folder / "exceptions.toml").write_text(f"[[exception]]\nreason = 'a test'\nlines = '''\n{lines}'''")
        self.assertEqual(check(surface, self.folder), [])
        self.assertIn(f"Delete the exception:\n{lines}", check(self.released, self.folder)[0])

    def test_each_kind_of_break_is_reported(self) -> None:
        surface = surface_after({
            "bytes: u64": "bytes: u32",
            "State(u8)": "State(std::cell::Cell<u8>)",
            "port: u16": "port: u16, pub host: u8",
            "fn name(&self);": "fn name(&self); fn id(&self);",
            "{ Disk }": "{ Disk, Bucket }",
            "pub fn secure": "fn secure",
        })
        expected = [
            "@Limits\n  .bytes: u64\n",
            "@State\n  impl Sync\n",
            "@server.Flags\n  all fields: 1\n",
            "@server.Host\n  requires [name]\n",
            "@server.Kept\n  all variants: 1\n",
            "server\n  fn secure()\n",
        ]
        self.assertEqual(check(surface, self.folder, record=True), [MISSING + "".join(expected)])

    def test_changes_that_no_program_sees_are_free(self) -> None:
        surface = surface_after({
            "engine::Limits { todo!() }": "moved::Limits { todo!() } mod moved { pub struct Limits { pub bytes: u64 } }",
            "Topic": "Stream",
            "engine::Shared": "std::sync::Arc",
            "pub fn new() {}": "",
            "{ Open }": "{ Closed }",
        })
        self.assertEqual(check(surface, self.folder), [])

    def test_an_addition_fails_until_it_is_recorded(self) -> None:
        surface = surface_after({"{ Busy }": "{ Busy, Full }", "pub fn new()": "pub fn clear(&self)"})
        lines = "@State\n  fn clear(&self)\n@server.Error\n  ::Full\n"
        self.assertEqual(check(surface, self.folder), [f"New. Make it private, or run `.ci/check-api --record`:\n{lines}"])
        check(surface, self.folder, record=True)
        self.assertEqual(check(surface, self.folder), [])
        self.assertIn("no longer an addition", check(self.released, self.folder)[0])

    def test_each_release_needs_a_listing(self) -> None:
        problems = unlisted_releases("## 3.0\n## 2.0\n## 1.0\n", self.folder)
        self.assertEqual(problems, ["Release 2.0 has no listing. Rename its unreleased.txt to 2.0.txt."])

    def test_an_unknown_format_is_refused(self) -> None:
        with self.assertRaisesRegex(UnknownFormat, "version 1 of its JSON format"):
            Crate(Mock(), {"format_version": 1})
