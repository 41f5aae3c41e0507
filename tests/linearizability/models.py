"""Sequential specifications of objects, which define the correct results of operations."""

import enum
from collections.abc import Hashable
from dataclasses import dataclass
from typing import Protocol


class Model[StateT: Hashable, InputT: Hashable, OutputT](Protocol):
    """The sequential specification of an object. Every method is pure, and states can be compared and hashed."""

    def start(self) -> StateT:
        """The state before the first operation."""
        ...

    def anything(self) -> StateT:
        """A state that stands for any state: every result that is possible in some state is possible in this one."""
        ...

    def step(self, state: StateT, input: InputT, output: OutputT | None) -> tuple[StateT, ...]:
        """Returns the possible states after an operation with this result, or () if the result is impossible."""
        ...

    def outcomes(self, state: StateT, input: InputT) -> tuple[StateT, ...]:
        """Returns the states, other than `state`, to which an operation with an unknown result may lead."""
        ...

    def needs(self, input: InputT) -> tuple[StateT, ...]:
        """Returns the only state, besides `anything`, in which the operation can have an effect.

        Returns an empty tuple unless there is exactly one such state.
        """
        ...

    def is_blind(self, input: InputT) -> bool:
        """Whether an operation leads to the same state from every state."""
        ...

    def required(self, input: InputT, output: OutputT | None) -> tuple[StateT, ...]:
        """Returns the only state, besides `anything`, in which the operation has this result.

        Returns an empty tuple unless there is exactly one such state.
        """
        ...

    def produced(self, input: InputT) -> tuple[StateT, ...]:
        """Returns all states that the operation may lead to. It is only needed if `required` can return a state."""
        ...

    def only_reads(self, input: InputT, output: OutputT | None) -> bool:
        """Whether an operation with this result never changes anything."""
        ...

    def describe(self, input: InputT, output: OutputT | None, known: bool) -> str:
        """Describes an operation and its result."""
        ...


class Anything(enum.Enum):
    """An unknown state."""

    ANYTHING = "anything"


# --- a register: one key -------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Get:
    """Read the value."""


@dataclass(frozen=True, slots=True)
class Put:
    """Write a value."""

    value: str


@dataclass(frozen=True, slots=True)
class Delete:
    """Delete the value, if there is one."""


@dataclass(frozen=True, slots=True)
class Swap:
    """Write `value` if the current value is `expected`, or else return the current value. None stands for no value."""

    expected: str | None
    value: str


RegisterInput = Get | Put | Delete | Swap


@dataclass(frozen=True, slots=True)
class Answer:
    """The result of an operation on a register."""

    value: str | None = None
    """The value that a Get, a Delete or a refused Swap found, or None if the register had no value."""
    done: bool = True
    """Whether a Swap found the expected value."""


RegisterState = str | None | Anything


class Register:
    """A key, with or without a value."""

    def __init__(self, value: str | None = None) -> None:
        self._start = value

    def start(self) -> RegisterState:
        return self._start

    def anything(self) -> RegisterState:
        return Anything.ANYTHING

    def step(
        self, state: RegisterState, input: RegisterInput, output: Answer | None
    ) -> tuple[RegisterState, ...]:
        assert output is not None
        free = state is Anything.ANYTHING
        match input:
            case Put(value):
                return (value,)
            case Get():
                return (output.value,) if free or state == output.value else ()
            case Delete():
                return (None,) if free or state == output.value else ()
            case Swap(expected, value) if output.done:
                return (value,) if free or state == expected else ()
            case Swap(expected, _):
                fits = output.value != expected and (free or state == output.value)
                return (output.value,) if fits else ()

    def outcomes(self, state: RegisterState, input: RegisterInput) -> tuple[RegisterState, ...]:
        match input:
            case Get():
                return ()
            case Delete():
                return () if state is None else (None,)
            case Put(value):
                return () if state == value else (value,)
            case Swap(expected, value):
                fits = state is Anything.ANYTHING or state == expected
                return (value,) if fits and state != value else ()

    def needs(self, input: RegisterInput) -> tuple[RegisterState, ...]:
        return (input.expected,) if isinstance(input, Swap) else ()

    def is_blind(self, input: RegisterInput) -> bool:
        return isinstance(input, Put | Delete)

    def required(self, input: RegisterInput, output: Answer | None) -> tuple[RegisterState, ...]:
        assert output is not None
        match input:
            case Put():
                return ()
            case Swap(expected, _) if output.done:
                return (expected,)
            case _:
                return (output.value,)

    def produced(self, input: RegisterInput) -> tuple[RegisterState, ...]:
        match input:
            case Get():
                return ()
            case Delete():
                return (None,)
            case Put(value) | Swap(_, value):
                return (value,)

    def only_reads(self, input: RegisterInput, output: Answer | None) -> bool:
        match input:
            case Get():
                return True
            case Put():
                return False
            case Delete():
                return output is not None and output.value is None
            case Swap():
                return output is not None and not output.done

    def describe(self, input: RegisterInput, output: Answer | None, known: bool) -> str:
        match input:
            case Get():
                text, answer = "get", output and repr(output.value)
            case Put(value):
                text, answer = f"put {value!r}", output and "done"
            case Delete():
                text, answer = "delete", output and repr(output.value)
            case Swap(expected, value):
                text = f"swap {expected!r} for {value!r}"
                answer = output and (
                    "done" if output.done else f"refused, value is {output.value!r}"
                )
        return f"{text} -> {answer if known else '?'}"


# --- a counter -----------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Add:
    """Increase the counter. The result is the sum, or None if the client did not get it."""

    amount: int


@dataclass(frozen=True, slots=True)
class Read:
    """Return the sum."""


CounterInput = Add | Read
CounterState = int | Anything


class Counter:
    """A number that can be increased."""

    def __init__(self, value: int = 0) -> None:
        self._start = value

    def start(self) -> CounterState:
        return self._start

    def anything(self) -> CounterState:
        return Anything.ANYTHING

    def step(
        self, state: CounterState, input: CounterInput, output: int | None
    ) -> tuple[CounterState, ...]:
        match input:
            case Read():
                assert output is not None
                return (output,) if isinstance(state, Anything) or state == output else ()
            case Add(amount) if isinstance(state, Anything):
                return (state if output is None else output,)
            case Add(amount):
                return (state + amount,) if output in (None, state + amount) else ()

    def outcomes(self, state: CounterState, input: CounterInput) -> tuple[CounterState, ...]:
        if isinstance(input, Read) or isinstance(state, Anything) or not input.amount:
            return ()
        return (state + input.amount,)

    def needs(self, input: CounterInput) -> tuple[CounterState, ...]:
        return ()

    def is_blind(self, input: CounterInput) -> bool:
        return False

    def required(self, input: CounterInput, output: int | None) -> tuple[CounterState, ...]:
        return ()

    def produced(self, input: CounterInput) -> tuple[CounterState, ...]:
        return ()

    def only_reads(self, input: CounterInput, output: int | None) -> bool:
        return isinstance(input, Read)

    def describe(self, input: CounterInput, output: int | None, known: bool) -> str:
        text = "read" if isinstance(input, Read) else f"add {input.amount}"
        return f"{text} -> {output if known else '?'}"
