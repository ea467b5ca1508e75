"""Uses every feature that stores something, as far as a release has it."""

import json
import os
import random
import shutil
import stat
import struct
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError
from cluster import Machine, wait_until

MIB = 1 << 20
KEY, SECRET = "APPLICATION", "a-secret-that-the-operator-knows"
ODD_NAMES = ["-dash", "a:b", "line\nbreak", "back\\x41slash", "plus+ %20", "Ünï", "caf\udce9"]
SCHEDULED_ROOT = "team/plans"


def noise(size: int, seed: int) -> bytes:
    return random.Random(seed).randbytes(size)


def write(path: Path, data: bytes, offset: int = 0) -> None:
    """Writes in place."""
    path.parent.mkdir(parents=True, exist_ok=True)
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT, 0o644)
    os.pwrite(descriptor, data, offset)
    os.close(descriptor)


def acl(user: int) -> bytes:
    """Returns an ACL that also lets `user` read, in the kernel's format."""
    entries = [(1, 7, -1), (2, 5, user), (4, 5, -1), (16, 5, -1), (32, 0, -1)]
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)


def add_people(old: Machine) -> None:
    for line in [
        "users add alice --no-file",
        "users add bob --home people/bob --no-file",
        "users add app --no-home --no-file",
        "users set app --buckets 7",
        "users add gone --no-home --no-file",
        "groups add lab alice bob",
        "groups add observers bob",
        "mkdir team/plans team/private public",
        "grant team --group lab --allow list,read,write",
        "grant team --user gone --allow read",
        "grant public --group everyone --allow list,read",
        "grant public --group nobody-yet --allow write",
        "users remove gone --yes",
        "quota team --bytes 10GiB --files 5000",
        "settings set delete_grace_ms=72h scrub_period_ms=100h",
        "s3 key create --user bob",
    ]:
        old.run(line)
    old.run(f"s3 key import {KEY} --user app", stdin=SECRET)
    old.run(f"join {old.run('invite user alice')} --client-file alice.toml")
    old.run(f"join {old.run('invite admin carol')} --client-file carol.toml")


def add_files(old: Machine, mount: Path) -> None:
    files = mount / "team/files"
    for number, name in enumerate(ODD_NAMES):
        write(files / name / name, noise(100, number))
    for number in range(60):
        write(files / "many" / str(number), noise(1000 * number, number))
    write(files / "image", noise(9 * MIB, 1))
    write(files / "image", b"edited", 5 * MIB)
    write(files / "sparse", noise(MIB, 2), 1 << 30)
    write(files / "sparse", b"start", 4096)
    os.truncate(files / "sparse", 2 << 30)
    write(mount / "home/alice/diary", b"first entry")
    write(mount / "team/private/key", b"private")

    write(files / "program", b"#!/bin/sh\n")
    os.chown(files / "program", 1001, 500)
    os.chmod(files / "program", 0o6750)
    os.setxattr(files / "program", "user.colour", b"\0\xff")
    os.utime(files / "program", ns=(1_000_000_000_123_456_789, 1_100_000_000_987_654_321))
    os.link(files / "program", files / "many/second-name")
    os.symlink("../outside", files / "link")
    os.lchown(files / "link", 1002, 1002)
    os.mkfifo(files / "pipe")
    os.mknod(files / "device", stat.S_IFCHR | 0o640, os.makedev(1, 3))
    (files / "empty").mkdir(0o1770)
    os.chown(mount / "team/private", 1001, 500)
    os.chmod(mount / "team/private", 0o2700)

    write(old.directory / "local", noise(5 * MIB, 3))
    old.run("upload -f local -n public/uploaded")
    old.run("replication team/files/many --copies 3")
    old.run("replication public/uploaded --copies 1")


def add_trash(old: Machine, mount: Path) -> None:
    for name in ["tree/one", "tree/inner/two", "was-a-file", "rewritten", "replaced", "caf\udce9"]:
        write(mount / "team/bin" / name, os.fsencode(f"old {name}"))
    os.chown(mount / "team/bin/tree/one", 1001, 500)
    os.setxattr(mount / "team/bin/tree/one", "user.colour", b"red")
    os.symlink("one", mount / "team/bin/tree/link")
    os.sync()

    (mount / "team/bin/rewritten").write_bytes(b"new contents")
    (mount / "team/bin/caf\udce9").unlink()
    (mount / "team/bin/was-a-file").unlink()
    write(mount / "team/bin/was-a-file/now-a-directory", b"current")
    old.run("upload -f local -n team/bin/replaced --overwrite")
    old.run("delete -r team/bin/tree --yes")


def add_buckets(old: Machine, mount: Path) -> None:
    for line in ["plain", "history", "vault --object-lock", "paused"]:
        old.run(f"s3 bucket create {line} --owner app")
    s3 = old.s3(KEY, SECRET)
    wait_until("the gateway serves", lambda: answers(s3))

    s3.put_object(
        Bucket="plain",
        Key="pub/page +%.html",
        Body=b"<p>",
        ContentType="text/html",
        CacheControl="max-age=60",
        Metadata={"author": "app"},
        Tagging="stage=final",
    )
    s3.put_object(Bucket="plain", Key="folder/")
    s3.put_object(Bucket="plain", Key="deleted", Body=b"gone", Metadata={"author": "app"})
    s3.delete_object(Bucket="plain", Key="deleted")
    write(old.directory / "large", noise(11 * MIB, 4))
    s3.upload_file(str(old.directory / "large"), "plain", "deep/down/parts")
    upload = s3.create_multipart_upload(Bucket="plain", Key="unfinished")["UploadId"]
    s3.upload_part(Bucket="plain", Key="unfinished", UploadId=upload, PartNumber=1, Body=b"part")
    write(mount / "plain/from-mount", b"a file")
    os.chown(mount / "plain/from-mount", 1001, 500)
    os.link(mount / "plain/from-mount", mount / "plain/second-name")
    write(mount / "plain/sparse", b"end", 64 * MIB)
    write(mount / "plain/caf\udce9", b"not an object")
    os.symlink("from-mount", mount / "plain/link")

    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    policy = {"Statement": [statement | {"Resource": "arn:aws:s3:::plain/pub/*"}]}
    s3.put_bucket_policy(Bucket="plain", Policy=json.dumps({"Version": "2012-10-17", **policy}))
    s3.put_bucket_tagging(Bucket="plain", Tagging={"TagSet": [{"Key": "team", "Value": "web"}]})
    cors = {"AllowedMethods": ["GET"], "AllowedOrigins": ["https://example.org"]}
    s3.put_bucket_cors(Bucket="plain", CORSConfiguration={"CORSRules": [cors]})
    old.run("grant plain --user bob --allow list,read")

    for bucket in ["history", "paused"]:
        s3.put_object(Bucket=bucket, Key="report", Body=b"before versioning")
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        s3.put_object(Bucket=bucket, Key="report", Body=b"second", Tagging="draft=yes")
        s3.delete_object(Bucket=bucket, Key="report")
        s3.put_object(Bucket=bucket, Key="report", Body=b"third")
        s3.put_object(Bucket=bucket, Key="hidden/away", Body=b"under a marker")
        s3.delete_object(Bucket=bucket, Key="hidden/away")
    os.chmod(mount / "history/report", 0o600)
    removed = s3.put_object(Bucket="history", Key="twice", Body=b"removed")["VersionId"]
    s3.put_object(Bucket="history", Key="twice", Body=b"current")
    s3.delete_object(Bucket="history", Key="twice", VersionId=removed)
    s3.put_bucket_versioning(Bucket="paused", VersioningConfiguration={"Status": "Suspended"})
    rule = {"ID": "tidy", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}}
    rules = [rule | {"Expiration": {"Days": 30}}]
    s3.put_bucket_lifecycle_configuration(Bucket="history", LifecycleConfiguration={"Rules": rules})

    until = datetime.now(UTC) + timedelta(days=400)
    lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": until}
    s3.put_object(Bucket="vault", Key="ledger", Body=b"locked", **lock)
    s3.put_object(Bucket="vault", Key="ledger", Body=b"held", ObjectLockLegalHoldStatus="ON")
    default = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 3}}
    configuration = {"ObjectLockEnabled": "Enabled", "Rule": default}
    s3.put_object_lock_configuration(Bucket="vault", ObjectLockConfiguration=configuration)


def answers(s3: Any) -> bool:
    try:
        s3.list_buckets()
    except (BotoCoreError, ClientError):
        return False
    return True


def use_release_1(old: Machine) -> None:
    add_people(old)
    with old.mounted() as mount:
        add_files(old, mount)
        add_buckets(old, mount)
        add_trash(old, mount)


def use_release_2(old: Machine) -> None:
    """Adds snapshots, ACLs and the users' settings."""
    for line in [
        "users set alice --uid 1001 --gid 500 --quota 1GiB",
        # 0.1.0 did not record homes.
        "users set bob --home people/bob --quota 2GiB --files 777 --object-lock 90d",
        "users add dave --no-file",
        "s3 key create --user dave",
        "users disable dave",
        "groups add snapshotters alice",
        "snapshot create home monday",
        "snapshot create team before",
        "snapshot hold team before",
        "snapshot create plain release",
        "snapshot create history release",
        "snapshot create home/alice mine --cluster alice.toml",
        f"snapshot schedule {SCHEDULED_ROOT} --daily 7 --monthly 2",
    ]:
        old.run(line)
    wait_until("the schedule runs", lambda: old.json(f"ls {SCHEDULED_ROOT}/.snapshots")["entries"])

    with old.mounted() as mount:
        files = mount / "team/files"
        os.setxattr(files / "many/1", "system.posix_acl_access", acl(1002))
        os.setxattr(files / "many", "system.posix_acl_default", acl(1003))
        write(mount / "home/alice/diary", b"later entry")
        write(files / "image", b"between", MIB)
        files.joinpath("image").rename(files / "moved-image")
        shutil.rmtree(files / "-dash")
        write(files / "-dash", b"now a file")
        (mount / "team/drafts").mkdir()
        old.run("snapshot create team/drafts inner")
        time.sleep(1)
        old.run("snapshot create team after")
        old.run("snapshot create dfs:/ everything")

        # A directory with snapshots gets a name that its parent's snapshots do not have.
        (mount / "team/drafts").rename(mount / "team/final")
        write(files / "moved-image", b"now", 2 * MIB)
    old.run("settings set erasure=1")


def use_release_3(old: Machine) -> None:
    """Adds an attribute that only root can see, and trash that resembles a version."""
    with old.mounted() as mount:
        os.setxattr(mount / "team/files/program", "trusted.note", b"kept")

    s3 = old.s3(KEY, SECRET)
    wait_until("the gateway serves", lambda: answers(s3))
    # The replaced file has the bytes of the null version.
    for _ in range(2):
        s3.put_object(Bucket="paused", Key="same", Body=b"same")
