"""Faster imports for programs that start often."""

import gc
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from types import FunctionType


@contextmanager
def quick_imports(without: Iterable[str] = ()) -> Iterator[None]:
    """Runs a block of imports without garbage collection, and hides the imported objects from later collections.

    Modules live as long as the program. Scanning them again and again, also at exit, takes a quarter of the time of a
    short command.

    The packages in `without` appear not to be installed within the block, unless they are loaded already. This keeps
    libraries from importing them for features that the program does not use.
    """
    hidden = [name for name in without if name not in sys.modules]
    for name in hidden:
        sys.modules[name] = None  # type: ignore[assignment]  # makes its import raise ModuleNotFoundError
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
        for name in hidden:
            del sys.modules[name]


def drop_annotations(prefixes: tuple[str, ...]) -> None:
    """Frees the annotations of the functions that the current block of `quick_imports` has loaded from some modules.

    Python keeps them as a second function, with code of its own. Later imports reuse the memory.
    """
    for each in gc.get_objects():
        if type(each) is FunctionType and (each.__module__ or "").startswith(prefixes):
            each.__annotate__ = None
