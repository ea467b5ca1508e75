"""Checks `security.*` and `trusted.*` attributes, and that changes drop a file's capabilities."""

import errno
import os
import struct

from checks import SECOND, as_user, assert_equal, assert_fails

BOB = 4002
CAPABILITY = "security.capability"
# Revision 2 of `vfs_cap_data`, which permits CAP_NET_RAW.
NET_RAW = struct.pack("<5I", 0x02000000, 1 << 13, 0, 0, 0)

# As `cp -a` does, set the attributes while written bytes still wait in the mount.
file = os.open("f", os.O_WRONLY | os.O_CREAT | os.O_EXCL)
os.write(file, b"program")
for name in ["security.NTACL", "trusted.note", CAPABILITY]:
    os.setxattr(file, name, NET_RAW)
os.close(file)
os.chmod("f", 0o666)
assert_equal(os.getxattr(SECOND / "f", CAPABILITY), NET_RAW)
assert os.statvfs(".").f_flag & os.ST_NOSUID

with as_user(BOB):
    assert_equal(os.listxattr("f"), ["security.NTACL", CAPABILITY])
    assert_fails(errno.EPERM, os.setxattr, "f", "security.NTACL", b"")
    assert_fails(errno.EPERM, os.removexattr, "f", "security.NTACL")

for flags in [os.O_RDWR, os.O_WRONLY | os.O_APPEND, os.O_WRONLY | os.O_TRUNC]:
    with as_user(BOB):
        file = os.open("f", flags)
        os.write(file, b"other")
        assert_fails(errno.ENODATA, os.getxattr, file, CAPABILITY)
        os.close(file)
    assert_equal(os.listxattr(SECOND / "f"), ["security.NTACL", "trusted.note"])
    os.setxattr("f", CAPABILITY, NET_RAW)

os.chown("f", BOB, BOB)
assert_fails(errno.ENODATA, os.getxattr, SECOND / "f", CAPABILITY)
