"""The steps of a migration, in their order.

Snapshots come first, because each is made from the live tree. That fills the trash, which is
therefore emptied before the old one is carried. Buckets come after the trash, because a versioned
bucket cannot move a file aside. Quotas and schedules come last, so that they refuse and delete
nothing on the way.

A step that is recorded as done is never repeated. The others can be repeated at any time.
"""

import secrets
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

from . import buckets, credentials, replicas, setup, sides, snapshots, trash
from .program import Failure, Program, note
from .s3 import Gateway
from .setup import Setup
from .sides import PREFIX, Sides
from .state import State


@dataclass(frozen=True)
class Options:
    old_endpoint: str | None
    new_endpoint: str | None
    old_region: str
    new_region: str
    # The secrets of the old access keys, as far as the operator knows them.
    secrets: dict[str, str]


def has_begun(state: State, old: Program, new: Program) -> bool:
    """Returns true after a first run. Fails if that was for other clusters."""
    recorded = state.get("plan", "clusters")
    if recorded not in (None, cluster_ids(old, new)):
        raise Failure(f"{state.directory} belongs to a migration between other clusters")
    return recorded is not None


def cluster_ids(*programs: Program) -> list[str]:
    return [program.object("status")["cluster"] for program in programs]


def begin(state: State, old: Program, new: Program) -> None:
    """Records the snapshots to carry. The old schedules go on, but find nothing new."""
    paths = [snapshot.path for snapshot in snapshots.read(old) if not snapshot.is_mirrors]
    state.put("plan", "snapshots", paths)
    state.put("plan", "scratch", PREFIX + secrets.token_hex(4))
    state.save("plan", "clusters", cluster_ids(old, new))


def run(state: State, old: Program, new: Program, options: Options) -> Iterator[str]:
    """Copies what is missing, unless the migration is complete. Then yields the differences."""
    with sides.opened(state, old, new) as both:
        migration = Migration(both, options)
        if not state.get("done", "migration"):
            migration.copy()

        is_equal = True
        for line in migration.differences():
            is_equal = False
            yield line
        if is_equal:
            # From now on the new cluster may be in use, and a run must not undo its changes.
            state.save("done", "migration", [True])


class Migration:
    def __init__(self, both: Sides, options: Options) -> None:
        self.sides = both
        self.options = options
        self.setup = Setup.read(both.old)
        self.homes = self.setup.homes(both.old)

        self.gateways: tuple[Gateway, Gateway] | None = None
        if self.setup.buckets:
            self.gateways = (
                buckets.connect(both.old, both.helper, options.old_endpoint, options.old_region),
                buckets.connect(both.new, both.helper, options.new_endpoint, options.new_region),
            )
            credentials.check_secrets(options.secrets, self.gateways[0])

        source = self.gateways[0] if self.gateways else None
        older_versions = partial(buckets.older_versions, source, self.setup.buckets)
        self.once("rescue", lambda: trash.rescue(both, older_versions))
        default = int(self.setup.settings["replication"])
        self.replicas: dict[str, int] = self.once("replicas", lambda: replicas.scan(both, default))
        sparse = self.once(
            "sparse", lambda: buckets.sparse_objects(both.old, both.old_mount, self.setup.buckets)
        )
        linked = self.once("linked", lambda: buckets.linked_objects(both.old, self.setup.buckets))
        self.buckets = buckets.Buckets(both, self.setup.buckets, set(sparse), set(linked), source)

    def once(self, name: str, step: Callable[[], object]) -> Any:
        """Runs a step, unless an earlier run has finished it. Returns its result."""
        if not self.sides.state.get("done", name):
            self.sides.state.save("done", name, [step()])
        return self.sides.state.get("done", name)[0]

    def copy(self) -> None:
        both, old, new = self.sides, self.setup, self.sides.new
        note("copying the settings, users and groups")
        setup.copy_settings(old, new)
        setup.copy_users(old, new)

        granted = {directory for directory, _, _ in old.grants}
        self.once("snapshots", lambda: snapshots.copy(both, granted, set(old.users)))
        self.once("files", self.copy_files_and_trash)
        trash.drop_scratch(both, both.old, both.old_mount)
        # An interrupted comparison leaves one in the new cluster.
        trash.drop_scratch(both, both.new, both.new_mount)

        # A locked version cannot get fewer replicas later.
        replicas.copy_directories(both, self.replicas)
        if self.gateways:
            for name in old.buckets:
                step = partial(self.buckets.copy, name, self.gateways[0], set(old.users))
                self.once(f"bucket {name}", step)
        note("setting the attributes of objects and directories")
        self.buckets.trees().copy()

        note("copying the replica counts, grants, quotas, credentials and schedules")
        replicas.copy_directories(both, self.replicas)
        replicas.copy_files(both)
        setup.copy_grants(old, new)
        # A disabled user's key must never work.
        setup.copy_limits(old, self.homes, new)
        credentials.reissue(both, old, self.options.secrets)
        snapshots.hold(both)
        setup.start_background_work(old, new)

    def copy_files_and_trash(self) -> None:
        note("copying the files")
        trash.put_back(self.sides)
        self.buckets.trees().copy(lacks_objects=True)
        self.sides.new.run("purge", "--all", "--yes")
        trash.replay(self.sides)

    def differences(self) -> Iterator[str]:
        note("comparing the files")
        yield from self.buckets.trees().differences()
        yield from snapshots.differences(self.sides)
        if self.gateways:
            yield from self.buckets.differences(*self.gateways)
        yield from replicas.differences(self.sides, self.replicas)
        yield from setup.differences(self.setup, self.homes, self.sides.new)
        yield from credentials.differences(self.setup, self.sides.new)
        yield from trash.differences(self.sides)
