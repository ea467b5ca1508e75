"""Checks a directory that one mount keeps renaming while programs in another use it."""

import os

from checks import FIRST, SECOND, assert_equal
from threads import during

MOVES = 8

(FIRST / "0").mkdir()
directory = os.open(SECOND / "0", os.O_RDONLY)
log = os.open("log", os.O_WRONLY | os.O_CREAT | os.O_APPEND, dir_fd=directory)
finished_moves = 0
names = ["log"]


def move():
    global finished_moves
    for number in range(MOVES):
        os.rename(FIRST / str(number), FIRST / str(number + 1))
        finished_moves = number + 1


def work_inside():
    """Uses the open directory and the open file."""
    names.append(f"d{len(names)}")
    os.mkdir(names[-1], dir_fd=directory)
    os.write(log, b"x")


def check_paths():
    """Looks for the last old path. The current one keeps the name in the kernel's cache."""
    number = finished_moves
    assert not (SECOND / str(number - 1)).exists(), f"{number - 1} exists after its rename"
    (SECOND / str(number)).exists()


during(move, work_inside, check_paths)
os.close(log)

assert_equal(os.stat(FIRST / str(MOVES)).st_ino, os.fstat(directory).st_ino)
assert_equal(sorted(os.listdir(FIRST / str(MOVES))), sorted(names))
assert_equal((FIRST / str(MOVES) / "log").read_bytes(), b"x" * (len(names) - 1))
