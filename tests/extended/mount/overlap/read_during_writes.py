"""Checks that `open` and `stat` show each append that another mount has stored before them."""

import os

from checks import FIRST, SECOND
from threads import during

(FIRST / "f").touch()
reader = os.open(SECOND / "f", os.O_RDONLY)
stored_bytes = 0


def append():
    """Stores one byte after the other, by `close` and by `fsync` in turns."""
    global stored_bytes
    for size in range(1, 41):
        with open(FIRST / "f", "ab", buffering=0) as file:
            file.write(b"x")
            if size % 2:
                os.fsync(file)
                stored_bytes = size
        stored_bytes = size


def check_new_descriptor():
    minimum = stored_bytes
    content = (SECOND / "f").read_bytes()
    assert content == b"x" * max(len(content), minimum), f"{content} after {minimum} bytes"


def check_open_descriptor():
    minimum = stored_bytes
    size = os.stat(SECOND / "f").st_size
    content = os.pread(reader, 100, 0)
    assert min(size, len(content)) >= minimum, f"{size} and {content} after {minimum} bytes"
    assert 0 not in content, content


def change_mode():
    """The reply to a change also tells the kernel the size."""
    os.fchmod(reader, 0o644)


during(append, check_new_descriptor, check_open_descriptor, change_mode)
