"""The section `sign_on` of an access file. The cluster checks and normalises it."""

import json
import os
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from coordctl.access.document import Refused
from coordctl.access.plan import Change, Stage
from coordctl.access.rules import Rules
from coordinator_client import Client, errors


def planned(client: Client, now: Rules, file: Rules, then: Rules) -> list[Change]:
    """Returns the change that the section needs, if any, and normalises `then.sign_on`. Raises Refused."""
    if not (now.sign_on or then.sign_on):
        return []
    secret = os.environ.get(
        str(_flat(file.sign_on).get("people.client_secret_env", "")), ""
    ).strip()
    change = partial(client.set_sign_on, then.sign_on or {}, client_secret=secret)
    try:
        found = change(dry_run=True)
    except errors.RequestRefused as error:
        cure = f"sign_on: upgrade all nodes first, or leave this section out: {error}"
        raise Refused(cure if error.reason == "OLD_VERSION" else str(error)) from None
    then.sign_on = dict(found.section)
    if not found.changed:
        return []
    old, new = _flat(now.sign_on), _flat(then.sign_on)
    differences = [
        f"{path} {_shown(new.get(path))}" + f" (was {_shown(old.get(path))})" * (path in old)
        for path in sorted(old | new)
        if old.get(path) != new.get(path)
    ]
    detail = ", ".join(differences) or "a new client secret"
    return [Change(Stage.SIGN_ON, "set", "sign_on", detail, [change])]


def _shown(value: object) -> str:
    if isinstance(value, str) and "-----BEGIN" in value:
        return "certificates"
    return "none" if value is None else json.dumps(value, ensure_ascii=False)


def _flat(section: Mapping[str, Any] | None) -> dict[str, Any]:
    def leaves(value: Any, *path: str) -> Iterator[tuple[str, Any]]:
        if isinstance(value, Mapping):
            for name, each in value.items():
                yield from leaves(each, *path, name)
        else:
            yield ".".join(path), value

    return dict(leaves(section or {}))
