"""Reads, carries and compares users, groups, grants, quotas, schedules and settings."""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass

from .program import (
    ALREADY_EXISTS,
    NOT_FOUND,
    Json,
    Program,
    in_parallel,
    path_of,
    remote,
)
from .sides import PREFIX
from .tree import differences_of

USER_FIELDS = [
    "groups",
    "buckets_max",
    "uid",
    "gid",
    "limit_bytes",
    "limit_files",
    "object_lock_days",
    "disabled",
]
RIGHTS = {"list", "read", "write", "manage"}
TIERS = ["hourly", "daily", "weekly", "monthly"]

# A directory, `user` or `group`, and a name.
Grantee = tuple[str, str, str]


@dataclass
class Setup:
    """Everything about a cluster but its data. Either release can describe it."""

    settings: dict[str, str]
    users: dict[str, Json]
    grants: dict[Grantee, set[str]]
    quotas: dict[str, Json]
    schedules: dict[str, Json]
    buckets: dict[str, Json]
    credentials: list[Json]
    mirrors: list[Json]

    @classmethod
    def read(cls, program: Program) -> "Setup":
        settings = {
            setting["key"]: f"{setting['value']}{'ms' if setting['unit'] == 'ms' else ''}"
            for setting in program.object("settings", "show")["settings"]
        }
        mirrors = program.objects("mirror", "status")
        sites = {user for mirror in mirrors for user in mirror["users"]}

        def is_own(name: str) -> bool:
            return not name.startswith(PREFIX) and name not in sites

        users = {
            user["name"]: {name: user[name] for name in USER_FIELDS}
            for user in program.objects("users", "list")
            if is_own(user["name"])
        }

        credentials = []
        grants: dict[Grantee, set[str]] = defaultdict(set)
        for credential in program.objects("certs", "list"):
            kind, _, name = credential["owner"].partition(" ")
            if credential["state"] not in ("valid", "disabled") or not is_own(name):
                continue
            credentials.append(credential | {"role": kind, "name": name})
            if credential["kind"] == "grant":
                grants[path_of(credential["id"]), kind, name] |= broad_rights(credential["rights"])

        quotas = {
            path_of(quota["directory"]): pick(quota, ["limit_bytes", "limit_files"])
            for quota in program.objects("quota")
            if quota["user"] is None
        }
        schedules = {
            path_of(root["directory"]): pick(root, TIERS)
            for root in program.objects("snapshot", "list")
            if any(root[tier] for tier in TIERS)
        }
        buckets = {
            bucket["name"]: pick(bucket, ["owner", "versioning", "object_lock"])
            for bucket in program.objects("s3", "bucket", "list")
        }
        return cls(settings, users, dict(grants), quotas, schedules, buckets, credentials, mirrors)

    def homes(self, program: Program) -> dict[str, str]:
        """Returns the directory, other than a bucket, that counts towards each user's quota."""
        candidates = {
            directory
            for (directory, kind, name) in self.grants
            if kind == "user" and name in self.users
        }
        listings = in_parallel(lambda path: program.objects("quota", remote(path)), candidates)
        quotas = [quota for listing in [program.objects("quota"), *listings] for quota in listing]

        # Without a quota, no command shows a home, so assume the usual one.
        homes = {
            name: f"home/{name}"
            for name in self.users
            if self.grants.get((f"home/{name}", "user", name)) == RIGHTS
            and not any(quota["user"] == name for quota in quotas)
        }
        for quota in quotas:
            if quota["user"] in self.users and path_of(quota["directory"]) not in self.buckets:
                homes[quota["user"]] = path_of(quota["directory"])
        return homes


def pick(report: Json, names: list[str]) -> Json:
    return {name: report[name] for name in names}


def broad_rights(text: str) -> set[str]:
    """Returns the rights of release 0.3.0 that a list of the new, finer ones amounts to."""
    return {word.removesuffix("-current") for word in text.split(",")} & RIGHTS


def limit(value: int | None, unit: str = "") -> str:
    return "none" if value is None else f"{value}{unit}"


def copy_settings(old: Setup, new: Program) -> None:
    """Sets the cluster's settings. Erasure coding waits until the data is in place."""
    present = Setup.read(new).settings
    changes = [
        f"{key}={value}"
        for key, value in old.settings.items()
        if key != "erasure" and present.get(key, value) != value
    ]
    if changes:
        new.run("settings", "set", *changes, "--force", "--yes")


def copy_users(old: Setup, new: Program) -> None:
    """Adds the users and groups, still without limits that could refuse their own data."""
    present = {user["name"] for user in new.objects("users", "list")}

    def add(name: str) -> None:
        buckets = sum(bucket["owner"] == name for bucket in old.buckets.values())
        options = ["--no-home", "--no-file", f"--buckets={buckets}"]
        new.run("users", "add", name, *options, done=ALREADY_EXISTS)

    list(in_parallel(add, old.users.keys() - present))
    members = defaultdict(list)
    for name, user in old.users.items():
        for group in user["groups"]:
            members[group].append(name)
    for group, names in members.items():
        new.run("groups", "add", group, *names)


def copy_grants(old: Setup, new: Program) -> None:
    """Adds the rights that the imported policies have not given.

    A policy's rights must not become a grant of their own, which would outlive the policy.
    """
    present = Setup.read(new).grants

    def change(grantee: Grantee) -> None:
        directory, kind, name = grantee
        wanted, given = old.grants.get(grantee, set()), present.get(grantee, set())
        for command, rights in [("grant", wanted - given), ("revoke", given - wanted)]:
            if rights:
                options = [f"--{kind}={name}", f"--allow={','.join(sorted(rights))}"]
                new.run(command, remote(directory), *options, done=NOT_FOUND)

    # Adopting a bucket gives its owner all rights, which the owner may have lost.
    owners = {(name, "user", bucket["owner"]) for name, bucket in old.buckets.items()}
    list(in_parallel(change, old.grants.keys() | owners))


def copy_limits(old: Setup, homes: dict[str, str], new: Program) -> None:
    """Sets the quotas and the users' settings."""

    def set_user(name: str) -> None:
        user = old.users[name]
        options = [
            f"--quota={limit(user['limit_bytes'], 'B')}",
            f"--files={limit(user['limit_files'])}",
            f"--buckets={user['buckets_max']}",
            f"--object-lock={limit(user['object_lock_days'] or None, 'd')}",
        ]
        if user["uid"] is not None:
            options += [f"--uid={user['uid']}", f"--gid={user['gid']}"]
        if name in homes:
            options.append(f"--home={homes[name]}")
        new.run("users", "set", name, *options, "--yes")
        if user["disabled"]:
            new.run("users", "disable", name)

    list(in_parallel(set_user, old.users))
    for directory, quota in old.quotas.items():
        size, files = limit(quota["limit_bytes"], "B"), limit(quota["limit_files"])
        new.run("quota", remote(directory), f"--bytes={size}", f"--files={files}", "--yes")


def start_background_work(old: Setup, new: Program) -> None:
    """Turns on the schedules and erasure coding."""
    for directory, schedule in old.schedules.items():
        tiers = [f"--{tier}={count}" for tier, count in schedule.items()]
        new.run("snapshot", "schedule", remote(directory), *tiers, "--yes")
    if old.settings["erasure"] == "1":
        new.run("settings", "set", "erasure=1")


def differences(old: Setup, homes: dict[str, str], program: Program) -> Iterator[str]:
    new = Setup.read(program)

    def flat(setup: Setup, homes: dict[str, str]) -> Json:
        # The new cluster may have further users, such as its administrator.
        facts: Json = {f"user {name}": setup.users.get(name) for name in old.users}
        facts |= {f"home of {name}": homes.get(name) for name in old.users}
        facts |= {key: setup.settings[key] for key in old.settings.keys() & new.settings.keys()}
        facts |= {f"quota on /{path}": quota for path, quota in setup.quotas.items()}
        facts |= {f"schedule of /{path}": tiers for path, tiers in setup.schedules.items()}
        for name, bucket in setup.buckets.items():
            has_owner = name not in old.buckets or old.buckets[name]["owner"] in old.users
            facts[f"bucket {name}"] = bucket if has_owner else bucket | {"owner": None}
        for (path, kind, name), rights in setup.grants.items():
            if kind == "group" or name in old.users or (path, kind, name) in old.grants:
                facts[f"grant to {kind} {name} on /{path}"] = sorted(rights)
        return facts

    # A home that has no quota does not show, so only its grant can be compared.
    return iter(differences_of("setup", flat(old, homes), flat(new, homes | new.homes(program))))
