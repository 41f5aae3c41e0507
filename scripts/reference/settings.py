"""Describes the settings of a node by their declarations."""

from collections.abc import Iterator

from coordinator.server.gateways import SECTIONS
from coordinator.settings.fields import Setting
from coordinator.settings.load import all_settings
from scripts.reference.markdown import inline, table

SETTINGS = tuple(all_settings(SECTIONS).values())
TABLES = {"": "General", "limits": "Limits", "timing": "Timing"}
SIZES = {"GiB": 1 << 30, "MiB": 1 << 20, "KiB": 1 << 10}
TIMES = {"d": 86_400_000, "min": 60_000, "s": 1000}


def describe() -> Iterator[str]:
    """Yields the generated paragraphs of the reference page."""
    for name, title in TABLES.items():
        yield f"## {title}"
        yield _table(name, internal=False)
    yield "## Internal settings"
    yield (
        "These settings are for tests and tuning. Change one only if a measurement or an error message points to "
        "it."
    )
    for name in TABLES:
        if name:
            yield _table(name, internal=True)


def _table(name: str, *, internal: bool) -> str:
    return table(
        (f"`[{name}]`" if name else "setting", "default", "meaning"),
        (
            (f"`{setting.name}`", _default(setting), inline(setting.help))
            for setting in SETTINGS
            if (setting.table, setting.internal) == (name, internal)
        ),
    )


def _default(setting: Setting) -> str:
    """Returns the default as users write it. A large size or duration is also shown in a larger unit."""
    text = setting.default_text and f"`{setting.default_text}`"
    units = SIZES if "_bytes" in setting.name else TIMES if "_ms" in setting.name else {}
    for unit, size in units.items():
        if isinstance(setting.default, int) and round(setting.default / size, 2) >= 1:
            return f"{text} ({round(setting.default / size, 1):g}&nbsp;{unit})"
    return text
