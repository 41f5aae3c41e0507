"""Lists the settings and flags of Consul's agent, and says how Coordinator's agent treats each."""

from collections.abc import Iterator

from coordinator.agent.known_settings import GROUPS, HARMLESS, HONOURED, REFUSED, flags, group_of
from scripts.reference.markdown import table

INTRODUCTIONS = {
    HONOURED: "These settings work as in Consul, except for the differences that the table lists.",
    REFUSED: "The agent refuses to start if one of the following settings is set, unless the setting is off, is "
    "empty, or has a value that its row in the table allows.",
    HARMLESS: "The following settings affect neither the agent's replies nor its security, so the agent ignores them. "
    "It lists them once in its log.",
}


def describe() -> Iterator[str]:
    """Yields the generated paragraphs of the reference page."""
    for treatment, introduction in INTRODUCTIONS.items():
        yield f"## {treatment.capitalize()}"
        yield introduction
        yield table(
            ("settings", "flags", "remarks"),
            (
                (
                    ", ".join(f"`{name}`" for name in group.names.split()),
                    ", ".join(
                        f"`-{flag}`"
                        for flag, (setting, _) in sorted(flags().items())
                        if group_of(setting) is group
                    ),
                    group.remark,
                )
                for group in GROUPS
                if group.treatment == treatment
            ),
        )
