"""All fuzz targets, with the program instrumented for coverage, which takes some seconds."""

import atheris

with atheris.instrument_imports(include=["coordinator", "coordinator_common"]):
    from tests.fuzz.registry import TARGETS

__all__ = ["TARGETS"]
