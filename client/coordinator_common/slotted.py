"""A metaclass that keeps access to attributes quick in classes that have many."""

from abc import ABCMeta
from typing import Any


class Slotted(ABCMeta):
    """Gives a class a slot for each attribute that its methods assign to `self`.

    CPython stores only about 30 attributes within an instance. With more, all of them move to a dict, and each use of
    an attribute or a method costs a lookup. Other attributes can still be set.
    """

    def __new__(cls, name: str, bases: tuple[type, ...], body: dict[str, Any]) -> Any:
        wanted = ("__dict__", "__weakref__", *body["__static_attributes__"])
        taken = {*body, *(each for base in bases for each in dir(base))}
        slots = tuple(each for each in wanted if each not in taken)
        return super().__new__(cls, name, bases, body | {"__slots__": slots})
