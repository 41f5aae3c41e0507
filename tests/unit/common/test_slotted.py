"""The metaclass that gives classes their slots."""

import weakref

from coordinator_common.slotted import Slotted


class Base(metaclass=Slotted):
    default = 0

    def __init__(self) -> None:
        self.own = self.default = 1


class Derived(Base):
    def __init__(self) -> None:
        super().__init__()
        self.own = self.more = 2


def test_assigned_attributes_get_slots_unless_the_class_has_that_name() -> None:
    made = Derived()
    made.foreign = 3
    assert (made.own, made.more, Derived.__slots__) == (2, 2, ("more",))
    assert vars(made) == {"default": 1, "foreign": 3}
    assert weakref.ref(made)() is made
