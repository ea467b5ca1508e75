//! Promise 102: two mounts that use one open file get the results of one local disk.

use dfs_tests::mount::Mounted;
use dfs_tests::needs;

#[track_caller]
fn in_two_mounts(program: &str) {
    let first = Mounted::shared();
    first.run_python(&first.again(&[]), program);
}

#[test]
fn a_change_of_the_size_never_undoes_a_later_change_of_another_mount() {
    needs!("python3");
    in_two_mounts(
        r#"
for name, old, flags, size in [("old", b"old content", O_TRUNC, None), ("new", None, O_TRUNC, None),
                               ("cut", b"old content", 0, 2), ("sized", None, 0, 2)]:
    if old: (A / name).write_bytes(old)
    first = os.open(A / name, O_WRONLY | O_CREAT | flags)
    if size: os.ftruncate(first, size)
    second = os.open(B / name, O_WRONLY | O_CREAT)
    os.pwrite(second, b"BBBB", 4); os.close(second)
    os.pwrite(first, b"AAAA", 0); os.close(first)
    same((B / name).read_bytes(), b"AAAABBBB")

first = os.open(A / "old", O_WRONLY)
os.posix_fallocate(first, 0, 100); os.truncate(B / "old", 2); os.close(first)
same((B / "old").read_bytes(), b"AA")"#,
    );
}

#[test]
fn a_change_of_attributes_never_undoes_a_change_of_another_mount() {
    needs!("python3");
    in_two_mounts(
        r#"
(A / "old").touch()
for name in "old", "new":
    writer = os.open(A / name, O_WRONLY | O_CREAT); os.write(writer, b"secret")
    os.chmod(A / name, 0o666); os.chmod(B / name, 0o600)
    os.write(writer, b"more"); os.utime(writer, (1, 1)); os.utime(B / name, (2, 2)); os.close(writer)
    found = os.stat(B / name); same((found.st_mode & 0o777, found.st_mtime, found.st_size), (0o600, 2, 10))

if os.getuid() == 0:
    (A / "directory").mkdir()
    for name in "old", "directory":
        held = os.open(A / name, O_RDONLY); os.fchown(held, 1, 1)
        os.chown(B / name, 2, -1); os.fchown(held, -1, 3)
        # The reply to the change has the attributes that the cluster has.
        found = os.fstat(held); same((found.st_uid, found.st_gid), (2, 3))"#,
    );
}

#[test]
fn a_lock_on_one_file_brings_other_open_files_up_to_date() {
    needs!("python3");
    in_two_mounts(
        r#"
(A / "read").write_bytes(b"00"); (A / "mapped").write_bytes(b"00")
mounts = [[os.open(root / name, O_RDWR | O_CREAT) for name in ("lock", "read", "mapped", "new")] for root in (A, B)]
mounts = [(*files, mmap.mmap(files[2], 2)) for files in mounts]
for count in range(10):
    lock, read, mapped, new, pages = mounts[count % 2]
    fcntl.flock(lock, fcntl.LOCK_EX)
    same([int(text or 0) for text in (pages[:], os.pread(read, 2, 0), os.pread(new, 2, 0))], [count] * 3)
    for file in read, mapped, new: os.pwrite(file, b"%02d" % (count + 1), 0)
    fcntl.flock(lock, fcntl.LOCK_UN)"#,
    );
}

#[test]
fn an_open_reader_sees_stored_bytes_after_stat_and_after_two_seconds() {
    needs!("python3");
    in_two_mounts(
        r#"
(A / "f").write_bytes(bytes(8192))
reader, writer = os.open(B / "f", O_RDWR), os.open(A / "f", O_WRONLY)
for byte in range(1, 9):
    os.pread(reader, 1, 0)
    if byte > 6: os.pwrite(reader, b"not stored", 5000)
    os.pwrite(writer, bytes([byte]), 0); os.fsync(writer)
    # Then neither the size nor the time shows the change.
    if byte > 2: os.utime(writer, (1, 1))
    if byte % 4: os.stat(B / "f")
    else: time.sleep(2.1)
    same(os.pread(reader, 1, 0)[0], byte)"#,
    );
}

#[test]
fn mappings_see_stored_bytes_after_a_lock_and_soon_without_one() {
    needs!("python3");
    in_two_mounts(
        r#"
names = [str(number) for number in range(40)]
for name in names + ["lock"]: (A / name).write_bytes(b"0")
mappings = [mmap.mmap(os.open(B / name, O_RDONLY), 1, prot=mmap.PROT_READ) for name in names]
seen = lambda: {mapping[:] for mapping in mappings}
def store(byte):
    for name in names:
        file = os.open(A / name, O_WRONLY); os.write(file, byte); os.close(file)
same(seen(), {b"0"})
store(b"1"); fcntl.flock(os.open(B / "lock", O_RDONLY), fcntl.LOCK_SH)
same(seen(), {b"1"})
store(b"2"); deadline = time.monotonic() + 30
while seen() != {b"2"} and time.monotonic() < deadline: time.sleep(0.1)
same(seen(), {b"2"})"#,
    );
}

#[test]
fn chown_and_chgrp_of_two_mounts_at_once_both_count() {
    needs!("python3");
    in_two_mounts(
        r#"
import threading
(A / "f").touch()
for number in range(1, 60) if os.getuid() == 0 else []:
    other = threading.Thread(target=os.chown, args=(B / "f", -1, number)); other.start()
    os.chown(A / "f", number, -1); other.join()
    found = os.fstat(os.open(A / "f", O_RDONLY)); same((found.st_uid, found.st_gid), (number, number))"#,
    );
}
