"""The release check behind scripts/migration.

dfs-migrate compares both clusters itself. This check does not rely on that: it also reads the new
cluster with tar, boto3 and its users' credentials.
"""

import configparser
import os
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import workload
from cluster import Machine
from workload import KEY, MIB, SECRET

SCRIPT = Path(__file__).resolve().parents[2] / "packaging/migrate/dfs-migrate"
NEW, OLD_1, OLD_2, OLD_3 = (
    os.path.abspath(os.environ[name]) for name in ["DFS_CLI", "DFS_0_1", "DFS_0_2", "DFS_0_3"]
)
BUCKETS = ["plain", "history", "vault", "paused"]
# The migration is killed once in each of the steps that print these words.
KILLED_STEPS = [
    "saving the files in the trash",
    "copying the snapshot team/.snapshots/after",
    "copying the files",
    "filling the trash",
    "importing the bucket plain",
    "copying the replica counts",
    "comparing the trash",
]


def release_3(old: Machine) -> None:
    old.program = OLD_3
    old.create()
    workload.use_release_1(old)
    workload.use_release_2(old)
    workload.use_release_3(old)


def release_1(old: Machine) -> None:
    old.create()
    workload.use_release_1(old)
    old.upgrade(OLD_2)
    workload.use_release_2(old)
    old.upgrade(OLD_3)
    workload.use_release_3(old)


def backup_3(old: Machine) -> None:
    release_3(old)
    old.recover(OLD_3)


def backup_1(old: Machine) -> None:
    old.create()
    workload.use_release_1(old)
    old.recover(OLD_3)


CASES = {"release-3": release_3, "release-1": release_1, "backup-3": backup_3, "backup-1": backup_1}


def command(old: Machine, new: Machine, *options: str) -> list[str]:
    secrets = new.directory / "secrets"
    secrets.write_text(f"{KEY} {SECRET}\n")
    return [
        str(SCRIPT),
        *[f"--old-program={old.program}", f"--old-cluster={old.client_file}"],
        *[f"--new-program={new.program}", f"--new-cluster={new.client_file}"],
        *[f"--state={new.directory / 'state'}", f"--secrets={secrets}", *options],
    ]


def migrate(old: Machine, new: Machine, code: int, *options: str) -> str:
    result = subprocess.run(
        command(old, new, *options), input="", capture_output=True, text=True, check=False
    )
    assert result.returncode == code, result.stdout + result.stderr
    return result.stdout + result.stderr


def kill_during(step: str, old: Machine, new: Machine) -> None:
    arguments = command(old, new, "--yes")
    with subprocess.Popen(arguments, stderr=subprocess.PIPE, text=True, process_group=0) as process:
        lines = []
        while step not in (line := process.stderr.readline()):
            assert line, f"it ended before {step}: {''.join(lines)}"
            lines.append(line)
        time.sleep(0.3)
        os.killpg(process.pid, signal.SIGKILL)


def archive(directory: Path) -> bytes:
    """Returns a tree's names, attributes, links and bytes, as tar sees them."""
    options = "--sort=name --numeric-owner --sparse --sparse-version=0.0 --format=posix --acls"
    fields = "--pax-option=delete=atime,delete=ctime,exthdr.name=%f"
    arguments = ["tar", "-c", *options.split(), "--xattrs", "--xattrs-include=*", fields]
    # A locked object keeps the type that the old gateway has guessed. boto3 compares the types.
    arguments.append("--xattrs-exclude=user.s3.header.content-type")
    # Directories that only group objects get new times.
    arguments += ["--anchored", "--exclude=./plain/deep"]
    return subprocess.check_output([*arguments, "-C", directory, "."])


def versions(s3: Any, bucket: str) -> list[Any]:
    listing = s3.list_object_versions(Bucket=bucket)
    facts = [(item["Key"], item["LastModified"]) for item in listing.get("DeleteMarkers", [])]
    for item in listing["Versions"]:
        if item["Key"] != "sparse" and not item["Key"].endswith("/"):
            reply = s3.get_object(Bucket=bucket, Key=item["Key"], VersionId=item["VersionId"])
            names = ["ETag", "LastModified", "Metadata", "ContentType", "ObjectLockMode"]
            if item["Key"] in ("from-mount", "second-name"):
                names.remove("LastModified")
            facts.append((item["Key"], reply["Body"].read(), *map(reply.get, names)))
    return facts


def deleted_files(machine: Machine, prefix: str) -> list[tuple[str, int]]:
    items = machine.json("list --deleted")["deleted_files"]
    files = (item for item in items if item["type"] == "file" and item["name"].startswith(prefix))
    return sorted((file["name"].removeprefix(prefix), file["size_bytes"]) for file in files)


def is_public(url: str) -> bool:
    try:
        with urllib.request.urlopen(url):
            return True
    except urllib.error.HTTPError as error:
        assert error.code == 403, error
        return False


def check_result(old: Machine, new: Machine, is_recent: bool) -> None:
    """`is_recent` is false for the data of 0.1.0 alone, which has no snapshots."""
    with old.mounted() as old_mount, new.mounted() as new_mount:
        snapshots = ["team/.snapshots/before", "team/.snapshots/after", ".snapshots/everything"]
        for path in ["", *snapshots * is_recent]:
            assert archive(old_mount / path) == archive(new_mount / path), f"/{path} differs"

    # An older version is in the trash once, even if the old trash lacks it, as that of 0.1.0 does.
    older = [("hidden/away", 14), ("report", 6), ("report", 17)]
    same = [("same", 4)] if is_recent else []
    removed = [file for file in deleted_files(old, "history/") if file not in older]
    assert set(removed) == {("twice", 7)}, removed
    for bucket, files in [("paused", older + same), ("history", older + removed)]:
        found = deleted_files(new, f"{bucket}/")
        assert found == files, found

    # The application keeps its key. Its bucket is public only as long as the policy says so.
    s3 = new.s3(KEY, SECRET)
    for bucket in BUCKETS:
        assert versions(old.s3(KEY, SECRET), bucket) == versions(s3, bucket), bucket
    page = f"{new.endpoint}/plain/pub/page%20%2B%25.html"
    assert is_public(page) and not is_public(f"{new.endpoint}/plain/from-mount")
    s3.delete_bucket_policy(Bucket="plain")
    assert not is_public(page)
    s3.delete_object(Bucket="plain", Key="deep/down/parts")
    assert not s3.list_objects_v2(Bucket="plain", Prefix="deep")["KeyCount"]

    # The reissued credentials work, with the old rights.
    handed_out = new.directory / "state/credentials"
    profile = configparser.ConfigParser()
    profile.read(next(handed_out.glob("bob.*.s3")))
    new.s3(*profile["default"].values()).head_object(Bucket="plain", Key="from-mount")
    for name, role in [("alice", "user"), ("carol", "admin")]:
        invitation = (handed_out / f"{name}.{role}.invitation").read_text()
        new.run(f"join - --client-file {name}.toml", stdin=invitation)
    assert new.json("whoami --cluster carol.toml")["admin"]
    assert new.attempt("ls people/bob --cluster alice.toml").returncode == 11
    assert "dfs-migrate" not in new.run("users list") + old.run("users list") + old.run("ls")

    # One command restores what one command has deleted.
    new.run("undelete -r team/bin/tree")
    assert new.run("cat team/bin/tree/inner/two") == "old tree/inner/two"
    assert new.json("stat public/uploaded")["replication"] == 1
    assert new.json("stat team/files/many/7")["replication"] == 3

    if is_recent:
        diary = new.run("cat home/.snapshots/monday/alice/diary --cluster alice.toml")
        assert diary == "first entry"
        new.run("snapshot delete home/alice mine --cluster alice.toml")
        assert new.json("users show bob")["limit_files"] == 777
        assert "bob" in new.run("quota people/bob")

        # Four states of an image of 9 MiB share their data.
        places = ["team/.snapshots/before/files/image", "team/files/moved-image"]
        blobs = [{group["blob"] for group in new.json(f"stat {at}")["groups"]} for at in places]
        assert blobs[0] & blobs[1], blobs


def check_case(fill: Callable[[Machine], None], old: Machine, new: Machine) -> None:
    fill(old)
    new.create()
    new.run("settings set replication=3")

    losses = migrate(old, new, 0, "--dry-run")
    for text in ["secret of bob's access key", "multipart uploads in plain", "plain/sparse"]:
        assert text in losses, losses
    assert "multipart uploads in vault" not in losses, losses
    assert "--yes" in migrate(old, new, 1) and not new.run("ls")

    if fill is release_3:
        for step in KILLED_STEPS:
            kill_during(step, old, new)
    assert "The clusters are equal." in migrate(old, new, 0, "--yes")
    check_result(old, new, fill is not backup_1)

    # A later run only compares. It finds one changed byte, and the changes of the checks above.
    with new.mounted() as mount:
        changed = mount / "public/uploaded"
        before = changed.stat()
        workload.write(changed, b"x", 3 * MIB)
        os.utime(changed, ns=(before.st_atime_ns, before.st_mtime_ns))
    report = migrate(old, new, 7)
    for text in ["public/uploaded: contents", "plain: policy", "team/bin/tree: only in the new"]:
        assert text in report, report
    new.run("stat team/bin/tree/one")


def main() -> None:
    for name in sys.argv[1:] or CASES:
        began = time.monotonic()
        with tempfile.TemporaryDirectory() as directory:
            old = Machine(Path(directory, "old"), OLD_1, 1)
            new = Machine(Path(directory, "new"), NEW, 2)
            try:
                check_case(CASES[name], old, new)
            finally:
                old.stop()
                new.stop()
        print(f"ok: {name} in {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    main()
