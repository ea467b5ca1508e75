"""Runs `dfs-cli` of one release on one cluster, and reads its JSON."""

import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, TypeVar

Json = dict[str, Any]
T = TypeVar("T")
R = TypeVar("R")

# The number of commands, files or requests that are in progress at once.
WORKERS = 8
NOT_FOUND = 3
ALREADY_EXISTS = 4
UNAVAILABLE = 5
# The pauses in seconds before a command is repeated, if its cluster did not respond.
RETRY_PAUSES = (0.5, 4, 15)
BLOCK_CHARACTERS = 1 << 16


class Failure(Exception):
    """An error that ends the migration. `code` and `output` are those of the command that failed."""

    def __init__(self, message: str, code: int = 1, output: str = "") -> None:
        super().__init__(message)
        self.code = code
        self.output = output


def shown(text: str) -> str:
    """Escapes the characters of a name that could control a terminal, or are not UTF-8."""
    return "".join(
        character
        if character.isprintable() or character == "\n"
        else "".join(f"\\x{byte:02x}" for byte in os.fsencode(character))
        for character in text
    )


def note(text: str) -> None:
    print(shown(text), file=sys.stderr, flush=True)


def path_of(name: str) -> str:
    """Converts a name in JSON output to a path without outer slashes. The root is empty."""
    raw = re.sub(rb"\\x([0-9a-fA-F]{2})", lambda hit: bytes([int(hit[1], 16)]), name.encode())
    return os.fsdecode(raw).strip("/")


def remote(path: str) -> str:
    """Returns the argument for a path, in a form that cannot be an option or another cluster."""
    return f"dfs:{path or '/'}"


def is_within(path: str, directory: str) -> bool:
    return not directory or path == directory or path.startswith(directory + "/")


def in_parallel(work: Callable[[T], R], items: Iterable[T]) -> Iterator[R]:
    """Yields the results in order, and takes only a few items ahead."""
    running: list[Future[R]] = []
    with ThreadPoolExecutor(WORKERS) as pool:
        try:
            for item in items:
                running.append(pool.submit(work, item))
                if len(running) >= 16 * WORKERS:
                    yield running.pop(0).result()
            while running:
                yield running.pop(0).result()
        finally:
            pool.shutdown(cancel_futures=True)


def array_items(stream: IO[str], key: str) -> Iterator[Json]:
    """Yields the objects in the array `key` of a JSON object, one at a time."""
    opening = f'"{key}":['
    text = ""
    while opening not in text:
        text = text[-len(opening) :] + read_block(stream)

    decoder = json.JSONDecoder()
    position = text.index(opening) + len(opening)
    while True:
        while text.startswith((",", " ", "\n"), position):
            position += 1
        if text.startswith("]", position):
            return
        try:
            item, position = decoder.raw_decode(text, position)
        except json.JSONDecodeError:
            text, position = text[position:] + read_block(stream), 0
        else:
            yield item


def read_block(stream: IO[str]) -> str:
    if block := stream.read(BLOCK_CHARACTERS):
        return block
    raise Failure("a listing is incomplete, or has an unknown form")


@dataclass(frozen=True)
class Program:
    """`side` is `old` or `new`, for messages."""

    side: str
    executable: str
    cluster: str | None

    def start(
        self,
        arguments: Iterable[str],
        output: IO[Any] | int = subprocess.PIPE,
        stdin: str = "",
        variables: Mapping[str, str] | None = None,
    ) -> str:
        """Runs a command to its end, and returns its output unless that goes to a file."""
        words = list(arguments)
        selection = {"DFS_CLUSTER": self.cluster} if self.cluster else {}
        result = subprocess.run(
            [self.executable, *words],
            input=stdin,
            stdout=output,
            stderr=subprocess.PIPE,
            env={**os.environ, **selection, **(variables or {})},
            encoding="utf-8",
            errors="replace",
            check=False,
        )
        if result.returncode != 0:
            command = " ".join(words[:8])
            message = f"`{command}` failed on the {self.side} cluster\n{result.stderr}"
            raise Failure(message.rstrip(), result.returncode, result.stdout or "")
        return result.stdout or ""

    def run(self, *arguments: str, done: int | None = None) -> str:
        """Repeats a command while the cluster is busy. A migration runs thousands of them.

        An attempt without a response may have taken effect. So a second effect must do no harm, or
        the cluster must refuse it with the exit code `done`, which then counts as success.
        """
        pauses = list(RETRY_PAUSES)
        while True:
            try:
                return self.start(arguments)
            except Failure as failure:
                if failure.code == done and len(pauses) < len(RETRY_PAUSES):
                    return ""
                if failure.code != UNAVAILABLE or not pauses:
                    raise
            time.sleep(pauses.pop(0))

    def objects(self, *arguments: str) -> list[Json]:
        """Returns all objects that a command prints with `--json`."""
        text = self.run(*arguments, "--json")
        decoder = json.JSONDecoder()
        starts = (hit.start() for hit in re.finditer(r"^\{", text, re.MULTILINE))
        return [decoder.raw_decode(text, start)[0] for start in starts]

    def object(self, *arguments: str) -> Json:
        return self.objects(*arguments)[0]

    def listing(self, key: str, *arguments: str) -> Iterator[Json]:
        """Yields the items of a listing, which need not fit in memory."""
        with tempfile.TemporaryFile("w+", encoding="utf-8") as file:
            self.start(["list", *arguments, "--json"], output=file)
            file.seek(0)
            yield from array_items(file, key)

    def files(self) -> Iterator[tuple[str, Json]]:
        """Yields the path and the description of all current files."""
        for entry in self.listing("entries"):
            if entry["type"] != "directory":
                yield path_of(entry["name"]), entry

    @contextmanager
    def mounted(self, point: Path, prefix: str = "", writes: bool = False) -> Iterator[str]:
        """Mounts the cluster or one of its directories. Every change is durable when it returns."""
        # An interrupted run can have left a mount behind, which may no longer respond.
        if is_mounted(point):
            self.start(["umount", str(point)])
        point.mkdir(parents=True, exist_ok=True)

        options = ["--dirsync" if writes else "--read-only", "--shared"]
        options += [f"--prefix={prefix}"] if prefix else []
        self.run("mount", "--detach", *options, f"--log={point}.log", str(point))
        try:
            yield str(point)
        finally:
            # A second attempt could hide that the first has lost writes.
            self.start(["umount", str(point)])


def is_mounted(point: Path) -> bool:
    """Reads the kernel's table, because `stat` fails on a mount whose process has exited."""
    escaped = re.sub(rb"[ \t\n\\]", lambda hit: b"\\%03o" % hit[0][0], os.fsencode(point))
    table = Path("/proc/self/mounts").read_bytes()
    return any(line.split(b" ")[1] == escaped for line in table.splitlines())
