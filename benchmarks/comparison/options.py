"""Parses the command line of a study, which is one of the programs in `benchmarks/`."""

import argparse
import math
from typing import Any


def positive_integer(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def non_negative_number(text: str) -> float:
    if not 0 <= float(text) < math.inf:
        raise ValueError(text)
    return float(text)


class StudyParser(argparse.ArgumentParser):
    """Shows the defaults in the help, and refuses impossible numbers before a cluster starts."""

    def add_argument(self, *names: str, **options: Any) -> argparse.Action:
        if options.get("type") in (int, float):
            options["type"] = positive_integer if options["type"] is int else non_negative_number
        if options.get("default") not in (None, "", argparse.SUPPRESS):
            options["help"] = f"{options.get('help', '')} (default: %(default)s)".lstrip()
        return super().add_argument(*names, **options)
