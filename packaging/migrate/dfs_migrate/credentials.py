"""Gives each holder of a credential a new one, because the old cluster reveals no secret."""

import os
import secrets
from collections.abc import Iterator
from pathlib import Path

from .program import Failure, Json, Program
from .s3 import Gateway
from .setup import Setup
from .sides import Sides

DIRECTORY = "credentials"
INVITATION_VALIDITY = "30d"


def access_keys(setup: Setup) -> dict[str, str]:
    """Returns the user of each access key."""
    return {key["id"]: key["name"] for key in setup.credentials if key["kind"] == "access_key"}


def key_holders(setup: Setup) -> set[tuple[str, str]]:
    """Returns the role and the name of everyone who has a client file."""
    return {(key["role"], key["name"]) for key in setup.credentials if key["kind"] == "user_key"}


def read_secrets(path: Path, setup: Setup) -> dict[str, str]:
    """Reads lines with the id and the secret of an access key."""
    known: dict[str, str] = {}
    for number, line in enumerate(path.read_text(encoding="utf-8-sig").splitlines(), 1):
        match line.split(maxsplit=1):
            case []:
                pass
            case [key, secret] if key in access_keys(setup):
                known[key] = secret.strip()
            case [_, _]:
                raise Failure(f"{path}, line {number}: the old cluster has no key with this id")
            case _:
                raise Failure(f"{path}, line {number}: expected a key's id and its secret")
    return known


def check_secrets(known: dict[str, str], gateway: Gateway) -> None:
    for key, secret in known.items():
        reply = Gateway(gateway.endpoint, gateway.region, key, secret).send("GET", "", {})
        if b"SignatureDoesNotMatch" in reply.body:
            raise Failure(f"the secret of the access key {key} is wrong")


def write_private(path: Path, text: str) -> None:
    """Writes a file that only its owner can read, completely or not at all."""
    partial = path.with_name(path.name + ".partial")
    with open(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    partial.replace(path)


def reissue(sides: Sides, old: Setup, known: dict[str, str]) -> None:
    """Imports each access key under its old id, and writes what must be handed out."""
    directory = sides.state.directory / DIRECTORY
    directory.mkdir(mode=0o700, exist_ok=True)

    present = access_keys(Setup.read(sides.new))
    for key, user in access_keys(old).items():
        if key in present:
            continue
        # Save a new secret first, so that an interruption cannot lose it.
        secret = known.get(key) or secrets.token_urlsafe(30)
        if key not in known:
            profile = f"[default]\naws_access_key_id = {key}\naws_secret_access_key = {secret}\n"
            write_private(directory / f"{user}.{key}.s3", profile)
        sides.new.start(["s3", "key", "import", f"--user={user}", "--", key], stdin=secret)

    caller = sides.new.object("whoami")["name"]
    for role, name in sorted(key_holders(old) - {("admin", caller)}):
        is_user = role == "client" and name in old.users and not old.users[name]["disabled"]
        if (is_user or role == "admin") and not sides.state.get("invited", [role, name]):
            invite(sides.new, directory, role, name)
            sides.state.save("invited", [role, name], True)


def invite(program: Program, directory: Path, role: str, name: str) -> None:
    """Writes an invitation, or a client file if the cluster has its own certificate authority."""
    # A repeated command may leave a spare credential, whose secret nobody has received.
    if any(item["kind"] == "issuer" for item in program.objects("certs", "list")):
        kind = "admin" if role == "admin" else "user"
        invitation = program.run("invite", kind, name, f"--for={INVITATION_VALIDITY}")
        write_private(directory / f"{name}.{kind}.invitation", invitation)
    elif role != "admin" and not (directory / f"{name}.toml").exists():
        program.run("users", "issue", name, f"--output={directory / name}.toml")


def differences(old: Setup, program: Program) -> Iterator[str]:
    present: Json = access_keys(Setup.read(program))
    for key, user in access_keys(old).items():
        if present.get(key) != user:
            yield f"access key {key}: not a key of {user} in the new cluster"
