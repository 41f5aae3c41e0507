"""The settings of feature flags."""

import re
from dataclasses import dataclass

from coordinator.errors import ConfigError
from coordinator.settings.core import KIB
from coordinator.settings.fields import Section, items, limit

ORIGIN_PATTERN = re.compile(r"[a-z][a-z0-9+.-]*://[^\s/?#@,]+", re.IGNORECASE)


def _check_origin(name: str, origin: str) -> None:
    if origin != "*" and not ORIGIN_PATTERN.fullmatch(origin):
        raise ConfigError(
            f"{name}: {origin!r} is not a site like https://shop.example or http://127.0.0.1:3000, without a "
            "path, and not *"
        )


@dataclass(frozen=True)
class FlagSettings(Section):
    """The settings of feature flags."""

    flag_origins: tuple[str, ...] = items(
        "https://shop.example",
        "The origins of the web pages that may evaluate feature flags, or `*` for all.",
        _check_origin,
    )
    flags_max: int = limit(
        10_000, "The maximum number of feature flags. The HTTP API refuses to create more."
    )
    flag_context_bytes_max: int = limit(
        64 * KIB,
        "The maximum size of the context in a request to evaluate feature flags. The context holds the "
        "attributes of the end user for whom the flags are evaluated.",
    )
