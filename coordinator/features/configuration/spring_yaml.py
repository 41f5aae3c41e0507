"""Writes YAML as Spring reads it."""

from typing import Any

import yaml

from coordinator_common.configuration.yaml_text import scalar

# libyaml is much faster than Python, but not part of every build of PyYAML.
_Dumper: Any = type("_Dumper", (getattr(yaml, "CSafeDumper", yaml.SafeDumper),), {})


def _represent_text(dumper: yaml.SafeDumper, text: str) -> yaml.Node:
    # Also quote strings that Spring, unlike PyYAML, would read as numbers, such as 1e3.
    style = None if isinstance(scalar(text), str) else "'"
    return yaml.ScalarNode("tag:yaml.org,2002:str", text, style=style)


_Dumper.add_representer(str, _represent_text)


def write_yaml(settings: object) -> str:
    """Returns nested settings as a YAML document, keeping the order of their keys."""
    return yaml.dump(settings, Dumper=_Dumper, allow_unicode=True, sort_keys=False)
