"""Tests the parts of dfs-migrate that need no cluster. tests/extended/upgrade.rs runs this file."""

import io
import json
import os
import sys
import tempfile
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "packaging/migrate"))

from dfs_migrate import buckets, entry, program, snapshots, trash
from dfs_migrate.state import State
from dfs_migrate.tree import Trees


class Modules(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def write(self, name: str, data: bytes = b"") -> Path:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)
        return path

    def test_names_are_unescaped_once_and_printed_safely(self) -> None:
        self.assertEqual(os.fsencode(program.path_of(r"caf\xe9/\x5cx41/")), b"caf\xe9/\\x41")
        self.assertEqual(program.shown("caf\udce9\x1b"), r"caf\xe9\x1b")

    def test_a_listing_yields_the_items_of_one_array(self) -> None:
        items = [{"name": '"none":[}' * (number % 9), "groups": [{}]} for number in range(9000)]
        listing = {"other": [{"name": "x"}], "entries": items, "none": []}
        text = json.dumps(listing, separators=(",\n", ":"))
        self.assertEqual(list(program.array_items(io.StringIO(text), "entries")), items)
        self.assertEqual(list(program.array_items(io.StringIO(text), "none")), [])
        for broken, key in [(text[:-100], "entries"), (text, "absent")]:
            self.assertRaises(program.Failure, list, program.array_items(io.StringIO(broken), key))

    def test_only_a_command_that_got_no_response_is_repeated(self) -> None:
        shell = program.Program("old", "sh", None)
        script = f'cd {self.root}; if mkdir "$0"; then exit "$0"; fi; echo again'
        self.assertEqual(shell.run("-c", script, str(program.UNAVAILABLE)), "again\n")
        self.assertRaises(program.Failure, shell.run, "-c", script, str(program.NOT_FOUND))

    def test_only_a_repeated_command_may_find_its_effect(self) -> None:
        shell = program.Program("old", "sh", None)
        exists = program.ALREADY_EXISTS
        script = f"mkdir {self.root}/effect && exit {program.UNAVAILABLE}; exit {exists}"
        shell.run("-c", script, done=exists)
        self.assertRaises(program.Failure, shell.run, "-c", script, done=exists)

    def test_the_state_must_be_private(self) -> None:
        self.root.chmod(0o755)
        self.assertRaises(program.Failure, State, self.root)

    def test_a_digest_ignores_holes_but_not_positions(self) -> None:
        gap = 3 * entry.BLOCK_BYTES + 5000
        with self.write("sparse").open("wb") as file:
            file.seek(gap)
            file.write(b"x")
        self.write("dense", bytes(gap) + b"x")
        self.write("shifted", bytes(gap - 1) + b"x\0")

        sparse, dense, shifted = (
            entry.digest(str(self.root / name)) for name in ["sparse", "dense", "shifted"]
        )
        self.assertEqual(sparse, dense)
        self.assertNotEqual(sparse, shifted)

    def test_a_copy_replaces_what_differs_and_a_comparison_finds_it(self) -> None:
        os.link(self.write("old/directory/file", b"same"), self.root / "old/second")
        self.write("new/second", b"same")
        self.write("old/was-a-directory", b"file")
        self.write("new/was-a-directory/inner")
        # A link must not lead the copy out of the tree.
        outside = self.write("outside/file", b"untouched")
        os.symlink(outside.parent, self.root / "new/directory")

        trees = Trees(State(self.root / "state"), str(self.root / "old"), str(self.root / "new"))
        self.assertIn("was-a-directory: contents", "".join(trees.differences()))
        trees.copy()
        self.assertEqual(list(trees.differences()), [])
        self.assertEqual(outside.read_bytes(), b"untouched")

        (self.root / "new/second").unlink()
        self.write("new/second", b"same")
        self.assertIn("directory/file: the hard links differ", list(trees.differences()))

    def test_a_delete_operation_is_split_only_where_names_collide(self) -> None:
        names = [(1, "a/b"), (1, "a/c"), (1, "a/b"), (1, "a"), (2, "d")]
        records = [{"operation": number, "path": path, "revision": ""} for number, path in names]
        paths = [[record["path"] for record in batch] for batch in trash.batches(records)]
        self.assertEqual(paths, [["a/b", "a/c"], ["a/b"], ["a"], ["d"]])

    def test_a_renamed_directory_is_snapshotted_after_its_parent(self) -> None:
        self.write("top/.snapshots/late/stayed/file")
        found = [
            snapshots.Snapshot("top", "late", "3", None, False),
            snapshots.Snapshot("top/renamed", "first", "1", None, False),
            snapshots.Snapshot("top/renamed", "clock-went-back", "0", None, False),
            snapshots.Snapshot("top/stayed", "early", "2", None, False),
        ]
        names = [snapshot.name for snapshot in snapshots.in_order(found, str(self.root))]
        self.assertEqual(names, ["early", "late", "first", "clock-went-back"])

    def test_a_missing_version_does_not_shift_the_later_keys(self) -> None:
        a, b = {"Key": "a"}, {"Key": "b"}
        pairs = list(buckets.paired(iter([a, a, b]), iter([a, b])))
        self.assertEqual(pairs, [(a, a), (a, None), (b, b)])


if __name__ == "__main__":
    unittest.main(warnings="ignore")
