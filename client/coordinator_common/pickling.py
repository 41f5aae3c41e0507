"""Lets exceptions be pickled and copied, as pools of processes and task queues do."""

from typing import Any


class PicklableError(Exception):
    """The base class of exceptions whose constructor needs other arguments than the message.

    Python would restore such an exception by calling its class with the message alone, which fails.
    """

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self).__new__, (type(self), *self.args), vars(self)
