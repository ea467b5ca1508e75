"""Prints one line for each name in a tree, so that `diff` can compare two trees in full.

Usage: manifest.py DIRECTORY
"""

import hashlib
import os
import stat
import sys
from pathlib import Path


def all_paths():
    yield "."
    for parent, directories, files in os.walk("."):
        for name in directories + files:
            yield os.path.join(parent, name)


def extended_attributes(path):
    names = os.listxattr(path, follow_symlinks=False)
    return sorted((name, os.getxattr(path, name, follow_symlinks=False)) for name in names)


def content(path, mode):
    if stat.S_ISLNK(mode):
        return os.readlink(path)
    if stat.S_ISREG(mode):
        return hashlib.sha256(Path(path).read_bytes()).hexdigest()
    return None


os.chdir(sys.argv[1])

# Inode numbers differ between trees, so identify hard links by the first path of their inode.
first_paths = {}

for path in sorted(all_paths()):
    status = os.lstat(path)
    print(
        path,
        oct(status.st_mode),
        status.st_uid,
        status.st_gid,
        status.st_mtime_ns,
        status.st_nlink,
        first_paths.setdefault(status.st_ino, path),
        extended_attributes(path),
        content(path, status.st_mode),
    )
