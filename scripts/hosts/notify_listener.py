"""Receives what services report to systemd (see sd_notify(3)), and prints each line after its sender's process id.

Usage: notify_listener.py SOCKET
"""

import os
import socket
import struct
import sys

path = sys.argv[1]
listener = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
listener.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
listener.bind(path)
os.chmod(path, 0o666)
print("listening", flush=True)

while True:
    message, [(_, _, credentials)], _, _ = listener.recvmsg(4096, 64)
    pid, _uid, _gid = struct.unpack("3i", credentials)
    for line in message.decode().splitlines():
        print(pid, line, flush=True)
