"""Writes YAML as Spring reads it."""

from collections.abc import Callable
from typing import Any

import yaml

from coordinator_common.configuration.yaml_text import Dumper, scalar


def _represent_text(dumper: yaml.SafeDumper, text: str) -> yaml.Node:
    # Also quote strings that Spring, unlike PyYAML, would read as numbers, such as 1e3.
    style = None if isinstance(scalar(text), str) else "'"
    return yaml.ScalarNode("tag:yaml.org,2002:str", text, style=style)


def _writer(base: type) -> Callable[[object], str]:
    dumper: Any = type("_Dumper", (base,), {})
    dumper.add_representer(str, _represent_text)
    return lambda settings: yaml.dump(settings, Dumper=dumper, allow_unicode=True, sort_keys=False)


_write_fast, _write_any_text = _writer(Dumper), _writer(yaml.SafeDumper)


def write_yaml(settings: object) -> str:
    """Returns nested settings as a YAML document, keeping the order of their keys."""
    try:
        return _write_fast(settings)
    except UnicodeEncodeError:
        # JSON and properties can spell half of a surrogate pair, which libyaml can't escape.
        return _write_any_text(settings)
