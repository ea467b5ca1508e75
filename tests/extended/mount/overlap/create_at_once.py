"""Checks that each way to create a lock file has one winner."""

import ctypes
import os

from checks import FIRST, SECOND, assert_equal
from threads import at_once

AT_FDCWD = -100
RENAME_NOREPLACE = 1


def create_exclusively(_, path):
    os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL))


def make_directory(_, path):
    os.mkdir(path)


def rename_exclusively(own_file, path):
    renameat2 = ctypes.CDLL(None, use_errno=True).renameat2
    if renameat2(AT_FDCWD, bytes(own_file), AT_FDCWD, bytes(path), RENAME_NOREPLACE):
        raise OSError(ctypes.get_errno(), "renameat2")


def wins(create, own_file, path):
    try:
        create(own_file, path)
        return True
    except FileExistsError:
        return False


for create in [create_exclusively, make_directory, os.link, os.symlink, rename_exclusively]:
    for number, rival in enumerate([create] * 5 + [make_directory] * 3):
        name = f"{create.__name__}-{number}"
        first_file = FIRST / f"{name}.first"
        second_file = SECOND / f"{name}.second"
        first_file.touch()
        second_file.touch()

        results = at_once(
            lambda: wins(create, first_file, FIRST / name),
            lambda: wins(rival, second_file, SECOND / name),
        )
        assert_equal((name, sorted(results)), (name, [False, True]))
