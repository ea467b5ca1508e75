"""Remembers the progress in a directory, so that a migration can continue after an interruption."""

import fcntl
import json
import sqlite3
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .program import Failure

# After a crash, the work of this many seconds is repeated.
COMMIT_SECONDS = 2
PAGE_ROWS = 1000


class State:
    """JSON values by section and key. All threads can use it."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        # It gets an administrator's mounts of both clusters, and new secrets.
        if directory.stat().st_mode & 0o077:
            raise Failure(f"other users can enter {directory}; name a new or private directory")
        self.directory = directory.resolve()
        self._lock_file = (directory / "lock").open("w")
        try:
            fcntl.flock(self._lock_file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Failure(f"another migration is using {directory}") from None

        self._mutex = threading.RLock()
        self._committed_at = time.monotonic()
        self._database = sqlite3.connect(directory / "progress.sqlite", check_same_thread=False)
        self._database.execute(
            "CREATE TABLE IF NOT EXISTS facts"
            " (section, key, value, PRIMARY KEY (section, key)) WITHOUT ROWID"
        )

    def get(self, section: str, key: object) -> Any:
        query = "SELECT value FROM facts WHERE section = ? AND key = ?"
        with self._mutex:
            row = self._database.execute(query, (section, json.dumps(key))).fetchone()
        return json.loads(row[0]) if row else None

    def put(self, section: str, key: object, value: object) -> None:
        """Stores a value that a crash may lose."""
        row = (section, json.dumps(key), json.dumps(value))
        with self._mutex:
            self._database.execute("REPLACE INTO facts VALUES (?, ?, ?)", row)
            if time.monotonic() > self._committed_at + COMMIT_SECONDS:
                self.commit()

    def save(self, section: str, key: object, value: object) -> None:
        """Stores a value durably."""
        self.put(section, key, value)
        self.commit()

    def commit(self) -> None:
        with self._mutex:
            self._database.commit()
            self._committed_at = time.monotonic()

    def clear(self, section: str) -> None:
        with self._mutex:
            self._database.execute("DELETE FROM facts WHERE section = ?", (section,))

    def items(self, section: str) -> Iterator[tuple[Any, Any]]:
        """Yields a section's keys and values, sorted by the keys' JSON."""
        query = "SELECT key, value FROM facts WHERE section = ? AND key > ? ORDER BY key LIMIT ?"
        last_key = ""
        while True:
            with self._mutex:
                rows = self._database.execute(query, (section, last_key, PAGE_ROWS)).fetchall()
            if not rows:
                return
            last_key = rows[-1][0]
            yield from ((json.loads(key), json.loads(value)) for key, value in rows)
