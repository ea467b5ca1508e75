"""Carries buckets with `s3 import`, and compares their settings and versions through S3."""

import heapq
import itertools
import json
import os
import stat
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from xml.etree import ElementTree

from . import entry
from .program import Failure, Json, Program, in_parallel, note
from .s3 import Gateway, leaves
from .sides import Sides
from .tree import Status, Trees, differences_of

SETTINGS = ["versioning", "object-lock", "lifecycle", "cors", "tagging"]
LISTED_FACTS = ["kind", "Key", "IsLatest", "Size", "ETag", "LastModified"]
HEADERS = (
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-length",
    "content-type",
    "expires",
    "x-amz-checksum-",
    "x-amz-meta-",
    "x-amz-object-lock-",
    "x-amz-website-",
)
# An object whose holes are smaller than this is imported, which fills them.
HOLE_BYTES_MIN = 1 << 20


def connect(program: Program, user: str, endpoint: str | None, region: str) -> Gateway:
    """Creates an access key, and checks that the gateway accepts it."""
    key = program.object("s3", "key", "create", "--user", user)
    endpoint = endpoint or key["endpoint"]
    if not endpoint:
        raise Failure(
            f"there are buckets, but the {program.side} cluster has no gateway; "
            f"add one, or pass its URL with --{program.side}-endpoint"
        )

    gateway = Gateway(endpoint, region, key["access_key_id"], key["secret_access_key"])
    gateway.document("", {})
    return gateway


def sparse_objects(program: Program, mount: str, buckets: dict[str, Json]) -> list[str]:
    """Returns the objects that are copied as files, because S3 does not show holes."""
    return [
        path
        for path, file in program.files()
        if buckets.get(path.partition("/")[0], {}).get("versioning") == "off"
        and file["type"] == "file"
        and file["size_bytes"] >= HOLE_BYTES_MIN
        and not file["chunks"]
        and is_text(path)
        and file["size_bytes"] - entry.data_bytes(os.path.join(mount, path)) >= HOLE_BYTES_MIN
    ]


def linked_objects(program: Program, buckets: dict[str, Json]) -> list[str]:
    files = program.files()
    return [path for path, file in files if file["links"] > 1 and path.split("/")[0] in buckets]


def older_versions(gateway: Gateway | None, buckets: dict[str, Json], path: str) -> Counter[str]:
    """Counts the older versions of an object by the SHA-256 digests of their bytes."""
    bucket, _, key = path.partition("/")
    digests: Counter[str] = Counter()
    if not gateway or buckets.get(bucket, {}).get("versioning", "off") == "off" or not is_text(key):
        return digests

    for version in gateway.versions(bucket, key):
        if version["Key"] != key:
            break
        if version["kind"] == "Version" and version["IsLatest"] != "true":
            digests[gateway.read("GET", path, version["VersionId"]).body.decode()] += 1
    return digests


def is_text(path: str) -> bool:
    raw = os.fsencode(path)
    return raw.decode(errors="replace").encode() == raw


@dataclass
class Buckets:
    sides: Sides
    # The descriptions of the old cluster's buckets, by name.
    buckets: dict[str, Json]
    sparse: set[str]
    # The objects with several hard links. Linking them again changes their dates.
    linked: set[str]
    old_gateway: Gateway | None

    def trees(self) -> Trees:
        """Returns the whole of both clusters."""
        sides = self.sides
        return Trees(
            sides.state,
            sides.old_mount,
            sides.new_mount,
            sides.scratch,
            self.bucket_of,
            self.is_object,
            self.is_implicit,
        )

    def bucket_of(self, path: str) -> str:
        top = path.partition("/")[0]
        return top if top in self.buckets else ""

    def is_object(self, path: str, status: Status) -> bool:
        is_file = stat.S_ISREG(status.st_mode)
        return is_file and bool(self.bucket_of(path)) and is_text(path) and path not in self.sparse

    def is_implicit(self, path: str) -> bool:
        """Returns true for a directory in a bucket that is not a key itself."""
        if not (self.old_gateway and "/" in path and self.bucket_of(path) and is_text(path)):
            return False
        return self.old_gateway.send("HEAD", f"{path}/", {}).status == 404

    def copy(self, name: str, source: Gateway, users: set[str]) -> None:
        """Makes a directory a bucket, and imports its objects and settings."""
        note(f"importing the bucket {name}")
        new, owner = self.sides.new, self.buckets[name]["owner"]
        options = [f"--owner={owner}"] if owner in users else []
        new.run("s3", "bucket", "adopt", name, *options, "--exist-ok", "--yes")

        variables = {
            "AWS_ACCESS_KEY_ID": source.key,
            "AWS_SECRET_ACCESS_KEY": source.secret,
            "AWS_SESSION_TOKEN": "",
            "AWS_REGION": source.region,
        }
        options = [f"--skip={path}" for path in self.sparse if self.bucket_of(path) == name]
        options += ["--delete", "--json", f"--maps={self.sides.state.directory}"]
        try:
            new.start(["s3", "import", source.endpoint, name, *options], variables=variables)
        except Failure as failure:
            # The grants carry the ACL, and the list of losses has named the uploads.
            totals = json.loads(failure.output or "{}")
            if not totals or totals["omissions"] > totals["omitted_acls"] + totals["omitted_uploads"]:
                raise

    def differences(self, old: Gateway, new: Gateway) -> Iterator[str]:
        for name in self.buckets:
            note(f"comparing the bucket {name}")
            yield from differences_of(name, settings(old, name), settings(new, name))

            def compare(pair: tuple[Json | None, Json | None], name: str = name) -> list[str]:
                # A directory becomes a key if it needs another owner or mode than its parent's.
                if not pair[0] and pair[1] and pair[1]["Key"].endswith("/"):
                    return []
                old_facts = self.describe(old, name, pair[0])
                new_facts = self.describe(new, name, pair[1])
                key = old_facts.get("Key") or new_facts.get("Key")
                return differences_of(f"{name}/{key}", old_facts, new_facts)

            for lines in in_parallel(compare, paired(old.versions(name), new.versions(name))):
                yield from lines

    def describe(self, gateway: Gateway, bucket: str, version: Json | None) -> Json:
        """Returns what S3 clients see of a version. The mounts compare the current contents."""
        if not version:
            return {}
        path = f"{bucket}/{version['Key']}"
        if path.endswith("/") or path in self.sparse:
            return {"Key": version["Key"]}
        facts = {name: version.get(name) for name in LISTED_FACTS}
        if path in self.linked:
            del facts["LastModified"]
        if version["kind"] == "DeleteMarker":
            return facts

        method = "HEAD" if version["IsLatest"] == "true" else "GET"
        reply = gateway.read(method, path, version["VersionId"])
        facts |= {name: text for name, text in reply.headers.items() if name.startswith(HEADERS)}
        facts["contents"] = reply.body.decode()
        query = {"versionId": version["VersionId"], "tagging": ""}
        facts["tags"] = setting(gateway.document(path, query))
        return facts


def paired(old: Iterator[Json], new: Iterator[Json]) -> Iterator[tuple[Json | None, Json | None]]:
    """Pairs the versions of two sorted listings, by key and then by position."""
    tagged = [zip(listing, itertools.repeat(side)) for side, listing in enumerate((old, new))]
    merged = heapq.merge(*tagged, key=lambda item: item[0]["Key"].encode())
    for _, group in itertools.groupby(merged, lambda item: item[0]["Key"]):
        versions: tuple[list[Json], list[Json]] = ([], [])
        for version, side in group:
            versions[side].append(version)
        yield from itertools.zip_longest(*versions)


def settings(gateway: Gateway, bucket: str) -> Json:
    values: Json = {name: setting(gateway.document(bucket, {name: ""})) for name in SETTINGS}
    return values | {"policy": json.loads(gateway.document(bucket, {"policy": ""}) or "null")}


def setting(document: bytes) -> list[list[tuple[str, str]]]:
    """Returns the values of each rule in an XML document."""
    rules = map(leaves, ElementTree.fromstring(document)) if document else []
    # Only the new gateway mentions this default.
    return sorted(rule for rule in rules if rule and rule != [("MfaDelete", "Disabled")])
