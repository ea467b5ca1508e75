//! Promise 114: locks and lock files exclude all machines, and a program that has lost a lock changes nothing.

use dfs_tests::mount::Mounted;
use dfs_tests::needs;

#[test]
fn an_flock_excludes_other_mounts_and_a_wait_for_it_can_be_interrupted() {
    needs!("flock");
    let mount = Mounted::shared();
    // `flock -w` interrupts its wait with a signal that has a handler.
    let script = r#"exec 9>l; flock 9
        for l in l $OTHER/l; do fails '' flock -n $l true; fails '' flock -s -w 0.3 $l true; done
        "$DFS" locks | grep "$ROOT .* exclusive flock  *all  *$PREFIX/l$"
        flock -s 9; flock -n -s $OTHER/l true; fails '' flock -n $OTHER/l true
        flock $OTHER/l cp $OTHER/l $LOCAL/seen 9>&- & echo written >&9; exec 9>&-; wait $!; is written cat $LOCAL/seen"#;
    mount.run_with(&mount.again(&[]), script);
}

#[test]
fn record_locks_cover_ranges_and_end_with_their_owners() {
    needs!("python3");
    let mount = Mounted::shared();
    let script = r#"echo old >f; python3 - <<'END'
import errno, mmap, os, struct, threading, time
from fcntl import *
def request(fd, command, kind, start, length):
    return struct.unpack('hhqqi', fcntl(fd, command, struct.pack('hhqqi', kind, 0, start, length, 0)))
def is_free(fd, kind, start, length, command=F_SETLK):
    try: return bool(request(fd, command, kind, start, length))
    except BlockingIOError: return False
here, there = os.open('f', os.O_RDWR), os.open(os.environ['OTHER'] + '/f', os.O_RDWR)
assert os.pread(there, 9, 0) == b'old\n'
assert is_free(here, F_WRLCK, 0, 30) and is_free(here, F_UNLCK, 10, 10) and is_free(here, F_RDLCK, 20, 10)
assert request(there, F_GETLK, F_RDLCK, 5, 0) == (F_WRLCK, 0, 0, 10, 0)
assert is_free(there, F_WRLCK, 10, 10) and is_free(there, F_RDLCK, 25, 0) and not is_free(there, F_WRLCK, 29, 1)
os.pwrite(here, b'new, longer', 0)
pages = mmap.mmap(here, 3); pages[:] = b'NEW'
waiter = threading.Thread(target=request, args=(there, F_SETLKW, F_RDLCK, 0, 5)); waiter.start()
assert is_free(here, F_UNLCK, 0, 10); waiter.join()
assert os.pread(there, 99, 0) == b'NEW, longer'
# Closing any descriptor ends the locks of the process, but not those of an open file description.
own = os.open('f', os.O_RDWR)
os.close(there); there = os.open(os.environ['OTHER'] + '/f', os.O_RDWR)
assert is_free(own, F_WRLCK, 40, 1, F_OFD_SETLK) and not is_free(here, F_WRLCK, 40, 1, F_OFD_SETLK)
os.close(os.open('f', os.O_RDONLY))
assert is_free(there, F_WRLCK, 20, 10) and not is_free(there, F_WRLCK, 40, 1)
os.close(own); request(there, F_SETLKW, F_WRLCK, 40, 1)
# Of two processes that wait for each other, one is told so.
request(here, F_SETLK, F_WRLCK, 50, 1); ready, tell = os.pipe(); child = os.fork()
if not child: request(here, F_SETLK, F_WRLCK, 51, 1); os.write(tell, b'.')
else: os.read(ready, 1)
try: told = not request(here, F_SETLKW, F_WRLCK, 51 if child else 50, 1)
except OSError as error: told = error.errno == errno.EDEADLK
if not child: os._exit(told)
os.close(here); assert told != bool(os.wait()[1])
END"#;
    mount.run_with(&mount.again(&[]), script);
}
