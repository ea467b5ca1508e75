"""The two clusters while they are mounted, and the temporary user who works in both."""

import secrets
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from .program import ALREADY_EXISTS, NOT_FOUND, Program
from .state import State

# The names of the temporary user, and of the temporary directories, begin with this.
PREFIX = "dfs-migrate-"


@dataclass(frozen=True)
class Sides:
    state: State
    old: Program
    new: Program
    old_mount: str
    new_mount: str
    # A user with all rights in both clusters. An administrator's S3 key has no privileges.
    helper: str
    # A top-level directory in which deleted files can be read.
    scratch: str


@contextmanager
def opened(state: State, old: Program, new: Program) -> Iterator[Sides]:
    """Mounts both clusters and adds the helper. Undoes this afterwards, also for an earlier run."""
    # A removed user's name cannot be used again.
    helper = PREFIX + secrets.token_hex(4)
    with ExitStack() as stack:
        for program in (old, new):
            remove_helpers(program)
            stack.callback(remove_helpers, program)
            program.run("users", "add", helper, "--no-home", "--no-file", done=ALREADY_EXISTS)
            program.run("grant", "/", "--user", helper, "--allow", "all")

        old_mount = stack.enter_context(old.mounted(state.directory / "old"))
        new_mount = stack.enter_context(new.mounted(state.directory / "new", writes=True))
        stack.callback(state.commit)
        yield Sides(state, old, new, old_mount, new_mount, helper, state.get("plan", "scratch"))


def remove_helpers(program: Program) -> None:
    for user in program.objects("users", "list"):
        if user["name"].startswith(PREFIX):
            program.run("users", "remove", user["name"], "--yes", done=NOT_FOUND)
