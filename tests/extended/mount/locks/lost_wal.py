"""SQLite in WAL mode gets errors, and no SIGBUS, after its mount has lost the session."""

import json
import sqlite3
import subprocess
import sys

from checks import DFS, FIRST, SECOND, assert_equal, dfs

# Reads the first row, and the others only after a line of input. The cache holds few of them.
READ = """import os, sqlite3, sys
database = sqlite3.connect(sys.argv[1], isolation_level=None)
database.executescript("pragma journal_mode=wal; pragma cache_size=1; create table t(n)")
database.execute("insert into t select zeroblob(3000) from json_each(?)", [str([0] * 40)])
rows = database.execute("select length(n) from t")
print(*next(rows), flush=True)
input()
try:
    print(len(rows.fetchall()), flush=True)
except sqlite3.DatabaseError as error:
    print(error, flush=True)
input()
os._exit(0)"""

arguments = [sys.executable, "-c", READ, FIRST / "db"]
reader = subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
assert_equal(reader.stdout.readline(), "3000\n")

last_line = subprocess.check_output([DFS, "locks", "--json"]).splitlines()[-1]
dfs("locks", "--yes", "--end", str(json.loads(last_line)["session"]))

# The other mount takes over, which truncates the index. The first mount then looks at that.
successor = sqlite3.connect(SECOND / "db", timeout=300, isolation_level=None)
successor.execute("insert into t values (1)")
subprocess.run(["flock", FIRST / "other", "true"], check=True)
(FIRST / "db-shm").stat()

print(file=reader.stdin, flush=True)
answer = reader.stdout.readline()
assert answer, f"the reader ends with status {reader.wait()}"
# SQLite reports a read that fails with EIO as damage.
assert answer in ["disk I/O error\n", "database disk image is malformed\n"], answer
print(file=reader.stdin, flush=True)
assert_equal(reader.wait(), 0)

# The database is intact, and the first mount can use it again.
successor.close()
database = sqlite3.connect(FIRST / "db", timeout=300)
assert_equal(database.execute("select count(*) from t").fetchall(), [(41,)])
assert_equal(database.execute("pragma integrity_check").fetchall(), [("ok",)])
