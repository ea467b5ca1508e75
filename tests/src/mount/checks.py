"""Paths and checks for the programs that `Mounted::run_python` runs."""

import contextlib
import os
import subprocess
from pathlib import Path

# Two mount points of one directory, and that directory's name in the cluster.
FIRST = Path(os.environ["ROOT"])
SECOND = Path(os.environ["OTHER"])
PREFIX = os.environ["PREFIX"]

# The path of `dfs-cli`.
DFS = os.environ["DFS"]


def assert_equal(actual, expected):
    """Asserts that two values are equal, and shows both if they are not."""
    assert actual == expected, f"{actual} instead of {expected}"


def assert_fails(expected_errno, call, *arguments):
    """Asserts that `call(*arguments)` fails with this error number."""
    try:
        call(*arguments)
    except OSError as error:
        assert_equal(error.errno, expected_errno)
    else:
        raise AssertionError(f"{call} succeeds")


def dfs(*arguments):
    """Runs a `dfs-cli` command that must succeed, and discards its output."""
    subprocess.run([DFS, *arguments], check=True, stdout=subprocess.DEVNULL)


@contextlib.contextmanager
def as_user(user, groups=()):
    """Lets root act as `user`, with the group of the same number and these supplementary ones."""
    os.setgroups(groups)
    os.setegid(user)
    os.seteuid(user)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)
