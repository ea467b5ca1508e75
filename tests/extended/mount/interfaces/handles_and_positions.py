"""Checks that file handles and directory positions work in another mount.

An NFS server relies on both. Expects the files `a/b/f` and `list/name-10` to
`list/name-69`, and the file `PREFIX-outside` next to the mounted directory.
"""

import ctypes
import errno
import json
import os
import struct
import subprocess

from checks import DFS, FIRST, PREFIX, SECOND, assert_equal, assert_fails

AT_FDCWD = -100
MAX_HANDLE_SZ = 128
# A `struct file_handle` starts with the handle's size and type.
HANDLE_HEADER = struct.Struct("Ii")
# The offset of `d_name` in a `struct dirent`.
NAME_OFFSET = 19

libc = ctypes.CDLL(None, use_errno=True)
libc.opendir.restype = ctypes.c_void_p
libc.readdir.restype = ctypes.c_void_p
libc.telldir.restype = ctypes.c_long


def handle_of(path):
    """Returns the `struct file_handle` of a file or directory."""
    header = HANDLE_HEADER.pack(MAX_HANDLE_SZ, 0)
    handle = ctypes.create_string_buffer(header, len(header) + MAX_HANDLE_SZ)
    mount_id = ctypes.byref(ctypes.c_int())

    status = libc.name_to_handle_at(AT_FDCWD, bytes(path), handle, mount_id, 0)
    assert_equal(status, 0)
    return handle


def open_in_second_mount(handle):
    """Opens a file handle for reading, and returns the descriptor."""
    mount = os.open(SECOND, os.O_RDONLY)
    file = libc.open_by_handle_at(mount, handle, os.O_RDONLY)
    if file < 0:
        raise OSError(ctypes.get_errno(), "")
    return file


def open_listing(mount):
    """Returns a directory stream for `list` in this mount."""
    return ctypes.c_void_p(libc.opendir(bytes(mount / "list")))


def next_name(stream):
    """Returns the next name in a directory stream."""
    return ctypes.string_at(libc.readdir(stream) + NAME_OFFSET).decode()


def name_at(mount, position):
    """Opens `list` again, and returns the name at a `telldir` position."""
    stream = open_listing(mount)
    libc.seekdir(stream, ctypes.c_long(position))
    return next_name(stream)


def check_handles():
    """Handles work in both mounts, but only inside the mounted directory."""
    handle = handle_of(FIRST / "a/b/f")
    assert_equal(os.read(open_in_second_mount(handle), 9), b"bytes\n")

    directory = open_in_second_mount(handle_of(FIRST / "a/b"))
    path = os.readlink(f"/proc/self/fd/{directory}")
    assert_equal(path, str(SECOND / "a/b"))

    # Forge a handle with the inode number of the file outside.
    command = [DFS, "stat", "--json", f"{PREFIX}-outside"]
    inode = json.loads(subprocess.check_output(command))["id"]
    high_half, low_half = divmod(inode, 1 << 32)
    struct.pack_into("II", handle, HANDLE_HEADER.size, high_half, low_half)
    assert_fails(errno.ESTALE, open_in_second_mount, handle)


def check_positions():
    """A position stays valid when earlier names are added or removed."""
    stream = open_listing(FIRST)
    while next_name(stream) != "name-40":
        pass
    position = libc.telldir(stream)

    for number in range(10, 20):
        (FIRST / f"list/name-{number}").unlink()
    (FIRST / "list/early").touch()
    assert_equal(name_at(SECOND, position), "name-41")

    (FIRST / "list/name-40").unlink()
    assert_equal(name_at(FIRST, position), "name-41")


check_handles()
check_positions()
