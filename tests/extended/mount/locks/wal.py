"""Only one mount at a time uses an SQLite database in WAL mode, and no commit is lost."""

import fcntl
import os
import sqlite3
import subprocess
import sys
from errno import EAGAIN

from checks import FIRST, SECOND, assert_equal, assert_fails

INSERT = """import sqlite3, sys
database = sqlite3.connect(sys.argv[1], timeout=300, isolation_level=None)
database.execute("insert into t values (1)")
print(flush=True)
sys.stdin.read()"""


def connect(mount):
    return sqlite3.connect(mount / "db", timeout=300, isolation_level=None)


def count(database):
    return database.execute("select count(*) from t").fetchall()[0][0]


def start_writer(mount):
    """Starts a process that inserts a row, and then keeps the database open."""
    arguments = [sys.executable, "-c", INSERT, mount / "db"]
    writer = subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert_equal(writer.stdout.readline(), b"\n")
    return writer


# Two processes share the database in one mount, which soon caches their locks.
first = connect(FIRST)
first.executescript("pragma journal_mode=wal; create table t(n)")
writer = start_writer(FIRST)
for _ in range(9):
    first.execute("insert into t values (1)")

# The other mount gets no lock on the index, so it cannot even read.
with open(SECOND / "db-shm") as index:
    assert_fails(EAGAIN, fcntl.lockf, index, fcntl.LOCK_SH | fcntl.LOCK_NB, 1, 999)
second = connect(SECOND)
try:
    count(second)
except sqlite3.OperationalError as error:
    assert_equal(str(error), "locking protocol")
else:
    raise AssertionError("both mounts use the database")

# A killed process leaves the log and its index behind.
first.close()
writer.kill()
writer.wait()
assert_equal(count(second), 10)
second.execute("insert into t values (1)")

# The last connection removes both, and the next one creates them again.
second.close()
assert not os.path.exists(FIRST / "db-shm")
assert_equal(count(connect(FIRST)), 11)
