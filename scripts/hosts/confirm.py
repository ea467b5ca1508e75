"""Runs a shell command on a terminal, answers its questions with yes, and exits with its exit code.

Usage: confirm.py COMMAND
"""

import os
import pty
import sys


def read_and_confirm(terminal):
    output = os.read(terminal, 4096)
    if b"[y/N]" in output:
        os.write(terminal, b"y\n")
    return output


status = pty.spawn(["sh", "-c", sys.argv[1]], read_and_confirm)
sys.exit(os.waitstatus_to_exitcode(status))
