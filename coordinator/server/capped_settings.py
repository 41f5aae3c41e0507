"""Warns when a setting can't take full effect because another setting is lower."""

import structlog

from coordinator.settings.core import Settings
from coordinator.settings.fields import declared, is_served

log = structlog.get_logger()


def report_capped(settings: Settings) -> None:
    """Logs a warning for each setting whose value exceeds a setting that its `capped_by` names."""
    found = {
        setting.name: (setting, getattr(section, setting.name))
        for section in filter(is_served, settings.sections)
        for setting in declared(type(section))
    }
    for setting, value in found.values():
        for name in setting.capped_by:
            other, most = found[name]
            if value > most:
                log.warning(
                    "a setting has no effect above the value of another; raise that one, too, or lower this one",
                    setting=setting.full_name,
                    value=value,
                    capped_by=other.full_name,
                    cap=most,
                )
