"""Makes every later access to an ext4 file system fail with EIO, as if its disk had died.

Usage: break_disk.py MOUNT_POINT
"""

import fcntl
import os
import struct
import sys

# From linux/ext4.h.
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2

mount_point = os.open(sys.argv[1], os.O_RDONLY)
fcntl.ioctl(mount_point, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
