"""Writes files in a public bucket, and checks when S3 shows them. The argument is its URL."""

import ctypes
import mmap
import os
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request

REWRITE = os.O_RDWR | os.O_CREAT | os.O_TRUNC


def served(name):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        return opener.open(f"{sys.argv[1]}/{name}").read()
    except urllib.error.HTTPError as error:
        assert error.code in (403, 404), error
        return None


def expect(name, content):
    actual = served(name)
    assert actual == content, f"S3 shows {actual!r} in {name}, and not {content!r}"


def begin(name):
    """Stores an old object, and returns a descriptor that has truncated it."""
    with open(name, "wb") as file:
        file.write(b"old")
    expect(name, b"old")
    return os.open(name, REWRITE)


def wait_for_change(name):
    deadline = time.monotonic() + 30
    while served(name) == b"old" and time.monotonic() < deadline:
        time.sleep(0.02)


def write_and_die(name):
    child = os.fork()
    if child == 0:
        os.write(os.open(name, REWRITE), b"half")
        os.kill(os.getpid(), signal.SIGKILL)
    os.waitpid(child, 0)


# Neither a duplicate's close, nor a child's exit, nor an idle child's death ends the file.
descriptor = begin("shared")
os.write(descriptor, b"one")
os.close(os.dup(descriptor))
subprocess.run(["printf", "two"], stdout=descriptor, check=True)
subprocess.run(["sh", "-c", "kill -KILL $$"], stdout=descriptor, check=False)
expect("shared", b"old")
os.close(descriptor)
expect("shared", b"onetwo")

# A child's death leaves the old contents if it wrote last, or if nobody has written.
for name, script in {"cut": "printf half", "unwritten": ":", "continued": "printf half"}.items():
    descriptor = begin(name)
    subprocess.run(["sh", "-c", f"{script}; kill -KILL $$"], stdout=descriptor, check=False)
    if name == "continued":
        os.write(descriptor, b" failed")
    try:
        os.close(descriptor)
    except OSError:
        assert "versions" in sys.argv[1] and name != "continued"
    expect(name, b"half failed" if name == "continued" else b"old")

# A file waits for a child that has it as its output, even for one whose parent has exited.
for header, prefix in [(b"", []), (b"head ", []), (b"", ["setsid", "-f"])]:
    descriptor = begin("inherited")
    os.write(descriptor, header)
    command = [*prefix, "sh", "-c", "read line; printf new"]
    child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=descriptor)
    if prefix:
        child.wait()
    os.close(descriptor)
    expect("inherited", b"old")

    child.stdin.close()
    child.wait()
    if prefix:
        wait_for_change("inherited")
    expect("inherited", header + b"new")

# It does not wait for a child into which its descriptor has only leaked.
descriptor = begin("leaked")
child = subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[descriptor])
os.write(descriptor, b"new")
os.close(descriptor)
expect("leaked", b"new")
child.communicate()

subprocess.run(["touch", "empty"], check=True)
expect("empty", b"")

# A writer that a signal kills leaves the old contents.
os.close(begin("killed"))
write_and_die("killed")
expect("killed", b"")

# A rewrite does not wait for an earlier writer that hangs.
descriptor = begin("retried")
os.write(descriptor, b"half")
subprocess.run(["sh", "-c", "printf new > retried"], check=True)
if "versions" not in sys.argv[1]:
    expect("retried", b"new")
os.close(descriptor)
expect("retried", b"new")

# `fsync` of a directory finishes no file, because any program may call it.
descriptor = begin("synced")
os.write(descriptor, b"new")
os.fsync(os.open(".", os.O_RDONLY))
expect("synced", b"old")

# `sync` promises to store the file, so it fails if only a version could hold the bytes.
status = subprocess.run(["sync", "."], stderr=subprocess.DEVNULL, check=False).returncode
assert (status != 0) == ("versions" in sys.argv[1]), status
expect("synced", b"old")
os.close(descriptor)
subprocess.run(["sync", "."], check=True)

# A writer that moves its file over an object finishes it, with the pages of its mapping.
if "versions" not in sys.argv[1]:
    descriptor = os.open("next", REWRITE)
    os.ftruncate(descriptor, 4)
    with mmap.mmap(descriptor, 4) as mapping:
        mapping.write(b"next")
        move = subprocess.run(["mv", "next", "synced"], capture_output=True, check=False)
        assert b"busy" in move.stderr, move
        expect("synced", b"new")
        os.rename("next", "synced")
        expect("synced", b"next")
    os.close(descriptor)

# A rename or link finishes a killed writer's file.
if "versions" not in sys.argv[1]:
    for publish in (os.rename, os.link):
        write_and_die("draft")
        publish("draft", publish.__name__)
        expect(publish.__name__, b"half")

# A file that is stored and linked before its `close` is finished by it.
if "versions" not in sys.argv[1]:
    descriptor = os.open(".", os.O_TMPFILE | os.O_WRONLY)
    os.write(descriptor, b"linked")
    os.link(str(descriptor), "linked", src_dir_fd=os.open("/proc/self/fd", os.O_RDONLY))
    expect("linked", None)
    os.close(descriptor)
    expect("linked", b"linked")

# A mapping outlasts its descriptor. Python's own `mmap` would keep a duplicate.
libc = ctypes.CDLL(None)
libc.mmap.restype = ctypes.c_void_p
descriptor = begin("mapped")
os.ftruncate(descriptor, 3)
length = ctypes.c_size_t(3)
protection = mmap.PROT_READ | mmap.PROT_WRITE
address = libc.mmap(None, length, protection, mmap.MAP_SHARED, descriptor, ctypes.c_long(0))
os.close(descriptor)
ctypes.memmove(address, b"new", 3)
expect("mapped", b"old")
libc.munmap(ctypes.c_void_p(address), length)

wait_for_change("mapped")
expect("mapped", b"new")

# The killed writer's handle has been released by now.
expect("killed", b"")
