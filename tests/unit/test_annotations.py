"""Python evaluates annotations when a program asks for them, so each name in them must exist at run time."""

import annotationlib
import importlib
import inspect
import pkgutil
from unittest import mock

import pytest

import coordinator_client
from coordinator_client import aio


def defined_in(owner, module):
    """Yields a module or a class, and the classes and functions that it defines."""
    yield owner
    for member in [*vars(owner).values()]:
        member = getattr(member, "fget", None) if isinstance(member, property) else member
        member = member.__func__ if isinstance(member, classmethod | staticmethod) else member
        if inspect.isfunction(member) and member.__module__ == module:
            yield member
        elif inspect.isclass(member) and member.__module__ == module:
            outer = f"{owner.__qualname__}." if inspect.isclass(owner) else ""
            if member.__qualname__ == outer + member.__name__:
                yield from defined_in(member, module)


@pytest.mark.ci
@pytest.mark.parametrize(
    "package", ["coordinator_client", "coordinator_common", "coordctl", "coordinator"]
)
def test_all_annotations_can_be_read(package):
    broken = []
    for found in pkgutil.walk_packages(importlib.import_module(package).__path__, f"{package}."):
        if found.name.endswith(".__main__"):
            continue
        for each in defined_in(importlib.import_module(found.name), found.name):
            try:
                annotationlib.get_annotations(each)
            except Exception as error:
                broken.append(f"{found.name}: {each.__name__}: {error!r}")
    assert broken == []


@pytest.mark.parametrize("library", [coordinator_client, aio], ids=["blocking", "asyncio"])
def test_the_public_classes_have_signatures_and_can_be_mocked(library):
    for name in library.__all__:
        if inspect.isclass(public := getattr(library, name)):
            for _, method in inspect.getmembers_static(public, inspect.isfunction):
                inspect.signature(method)
    client = mock.create_autospec(library.Client, instance=True)
    with pytest.raises(TypeError, match="key"):
        client.get()
