"""Decides how a program opens sealed values, and what a running one does if it can't."""

from __future__ import annotations

import os
from collections.abc import Collection
from contextlib import suppress
from typing import TYPE_CHECKING

from coordinator_client.errors import InvalidArgument, InvalidConfig
from coordinator_common import lazy
from coordinator_common.configuration.merged import Merged
from coordinator_common.configuration.sealed import InvalidKey, Opener, without_key
from coordinator_common.configuration.text import InvalidDocument
from coordinator_common.configuration.values import Properties
from coordinator_common.logs import log

if TYPE_CHECKING:
    from coordinator_common.configuration import sealing
else:
    sealing = lazy.Module("coordinator_common.configuration.sealing")


class Unsealing:
    """The arguments `key_file` and `keep_sealed` of `Client.config`."""

    def __init__(self, key_file: str | os.PathLike[str] | None, keep_sealed: bool) -> None:
        """Reads the keys. Raises InvalidArgument."""
        self._keep_sealed = keep_sealed
        self.key_file: sealing.KeyFile | None = None
        if key_file is None:
            return
        if keep_sealed:
            raise InvalidArgument("give either key_file or keep_sealed")
        if not isinstance(key_file, str | os.PathLike):
            raise InvalidArgument(f"key_file must be a path, not {type(key_file).__name__}")
        if "PRIVATE KEY" in str(key_file):  # Any other message would quote it.
            raise InvalidArgument("key_file must be the path of a file, not the key itself")
        try:
            self.key_file = sealing.KeyFile(key_file)
        except InvalidKey as error:
            raise InvalidArgument(f"key_file: {error}") from None

    def opener(self) -> Opener:
        """Returns the function that opens values with the keys that the file has now."""
        if self.key_file is None:
            return str if self._keep_sealed else without_key
        self.key_file.reload()
        return self.key_file.open


def carry_over(merged: Merged, before: Properties, opened: Collection[str]) -> None:
    """Keeps each property readable that a running program without a settings type could read `before`.

    If it had `opened` a value and can't open the new one, this raises InvalidDocument, which refuses the whole change.
    But a shared value that was in clear may be meant for other programs, and sealing it must not block the updates of
    this one. So only that property keeps its value.
    """
    for name, entry in merged.winners.items():
        if fault := merged.locked_in(entry):
            if name in opened:
                raise InvalidDocument(fault)
            with suppress(KeyError, InvalidConfig):
                merged.stand_ins[entry] = before[name]
                log.warning("%s; its earlier value stays until the program ends", fault)
