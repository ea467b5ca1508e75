"""Runs a shell command on a terminal, answers its questions, and exits with its exit code.

The answer is yes, or the first candidate of a list.

Usage: confirm.py COMMAND
"""

import os
import pty
import sys


def read_and_confirm(terminal):
    output = os.read(terminal, 4096)
    if b"[y/N]" in output:
        os.write(terminal, b"y\n")
    if b"enter the number" in output:
        os.write(terminal, b"1\n")
    return output


status = pty.spawn(["sh", "-c", sys.argv[1]], read_and_confirm)
sys.exit(os.waitstatus_to_exitcode(status))
