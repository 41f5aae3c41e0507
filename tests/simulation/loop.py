"""A deterministic event loop with simulated time: its clock jumps to the next callback that is due.

Every callback belongs to a `Life`, which is one run of a simulated process, or to the simulation itself. The life is
stored in the context of tasks and callbacks. While a life is frozen, its callbacks are kept for later; when it has
ended, they are dropped, as in a paused or killed process. Each life has its own clock.
"""

import asyncio
import contextvars
import heapq
from collections import deque
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Executor
from contextlib import contextmanager, suppress
from typing import Any, Unpack

STEP_S = 1e-6
"""Duration of one callback, so that time advances even if nothing waits."""
STEPS_MAX = 5_000_000
"""Largest number of callbacks of a simulation; more indicate an endless loop."""


class Cut(BaseException):
    """The process ended during a file operation. Product code must not catch this."""


EPOCH_S = 1_800_000_000
"""What a wall clock that is right shows at the simulated time 0."""


class Stuck(Exception):
    """The simulation is deadlocked or in an endless loop."""


class Life:
    """One run of a process: its clock, and whether it is running, frozen or ended."""

    def __init__(self, loop: SimLoop, member: int) -> None:
        self.member = member
        loop.lives += 1
        self.number = loop.lives
        self.frozen = False
        self.busy = False
        """Whether it is only frozen for one long turn of its event loop."""
        self.processor_s = 0.0
        """How long its long turns have taken."""
        self.over = False
        self.rate = 1.0
        """Rate of this clock."""
        self.offset_s = 0.0
        self.jobs: Callable[[float], tuple[float, float]] = lambda start: (1e-4, 1e-4)
        """Returns how long a job on another thread takes from its start, and then until its result reaches the loop."""
        self.cut: Callable[[], None] = lambda: None
        """Called when a job raised `Cut`."""
        self.ended: asyncio.Future[None] = loop.create_future()
        self.held: list[tuple[bool, asyncio.Handle]] = []
        """(is a timer, callback) for callbacks that became due while frozen."""
        self.dropped: list[tuple[bool, asyncio.Handle]] = []
        """Those that never run. They are kept, or a future would report the error that one of them was to retrieve."""
        self.context = contextvars.copy_context()
        self.context.run(_LIFE.set, self)
        self._loop = loop

    def clock(self) -> float:
        """The time on the clock of this process."""
        return self._loop.now * self.rate + self.offset_s

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Runs a coroutine as part of this process."""
        return self._loop.create_task(work, context=self.context)

    @property
    def hangs(self) -> bool:
        """Whether others hear nothing from it."""
        return self.over or (self.frozen and not self.busy)

    def freeze(self, *, busy: bool = False) -> None:
        self.frozen, self.busy = True, busy

    def thaw(self, *, timers_first: bool) -> None:
        """Resumes the process. Callbacks that became due run now, in order or with all timers first."""
        self.frozen = False
        held, self.held = self.held, []
        if timers_first:
            held.sort(key=lambda item: not item[0])
        self._loop.resume(self, [handle for _, handle in held])

    def jump(self, seconds: float) -> None:
        """Moves the clock of this process forward."""
        self.offset_s += seconds
        self._loop.hasten(self, seconds / self.rate)

    def end(self) -> None:
        """Ends the process and drops its callbacks."""
        if not self.over:
            self.over = True
            self.dropped, self.held = self.held, []
            if not self.ended.done():
                self.ended.set_result(None)


_LIFE: contextvars.ContextVar[Life | None] = contextvars.ContextVar("life", default=None)
current_life = _LIFE.get
"""Returns the process that is running; None: the simulation itself."""


class _Job[T](asyncio.Future[T]):
    """The result of a function on another thread."""

    life: Life | None


class SimLoop(asyncio.BaseEventLoop):
    """See the module. `now` is the simulated time in seconds."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 1_000.0
        self.wall_errors_s: dict[int, float] = {}
        """How far the wall clocks of machines are ahead, by member."""
        self.steps = 0
        self.lives = 0
        """Number of processes so far."""
        self.unhandled_errors: list[str] = []
        """Exceptions that were never retrieved."""
        self._callbacks: deque[tuple[Life | None, asyncio.Handle]] = deque()
        self._timers: list[tuple[float, int, Life | None, asyncio.TimerHandle]] = []
        self._order = 0
        self._busy_until: dict[Executor | None, float] = {}
        self._tasks: list[asyncio.Task[Any]] = []
        self._sweep_above = 1_000
        self._buried = False
        self.set_exception_handler(self._record_error)

    # Time.

    def time(self) -> float:
        """The time on the clock of the calling process."""
        life = _LIFE.get()
        return self.now if life is None else self.now * life.rate + life.offset_s

    def read_clock(self) -> float:
        """Like `time`, but each call advances the clock, so that work in time slices ends."""
        self.now += STEP_S
        return self.time()

    def wall_time(self) -> float:
        """The time since 1970 on the machine of the calling process."""
        life = _LIFE.get()
        error_s = 0.0 if life is None else self.wall_errors_s.get(life.member, 0.0)
        return EPOCH_S + self.now + error_s

    # Callbacks.

    def call_soon[*Ts](
        self,
        callback: Callable[[Unpack[Ts]], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, context)
        life = _LIFE.get() if context is None else context.get(_LIFE)
        self._callbacks.append((life, handle))
        return handle

    def call_soon_threadsafe[*Ts](
        self,
        callback: Callable[[Unpack[Ts]], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.Handle:
        return self.call_soon(callback, *args, context=context)

    def call_later[*Ts](
        self,
        delay: float,
        callback: Callable[[Unpack[Ts]], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.TimerHandle:
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at[*Ts](
        self,
        when: float,
        callback: Callable[[Unpack[Ts]], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(when, callback, args, self, context)
        life = _LIFE.get() if context is None else context.get(_LIFE)
        due = when if life is None else (when - life.offset_s) / life.rate
        self._schedule(due, life, handle)
        return handle

    def after[*Ts](
        self,
        delay_s: float,
        life: Life | None,
        callback: Callable[[Unpack[Ts]], object],
        *args: *Ts,
    ) -> asyncio.TimerHandle:
        """Runs a callback after a delay in simulated time, as part of a process; None: of the simulation."""
        due = self.now + delay_s
        context = contextvars.Context() if life is None else life.context
        handle = asyncio.TimerHandle(due, callback, args, self, context)
        self._schedule(due, life, handle)
        return handle

    def _schedule(self, due: float, life: Life | None, handle: asyncio.TimerHandle) -> None:
        self._order += 1
        heapq.heappush(self._timers, (due, self._order, life, handle))

    def resume(self, life: Life, handles: list[asyncio.Handle]) -> None:
        """Schedules callbacks that a frozen life kept."""
        self._callbacks.extend((life, handle) for handle in handles)

    def hasten(self, life: Life, seconds: float) -> None:
        """Makes all timers of a life fire earlier."""
        self._timers = [
            (due - seconds if whose is life else due, order, whose, handle)
            for due, order, whose, handle in self._timers
        ]
        heapq.heapify(self._timers)

    def _run_once(self) -> None:
        timers, callbacks = self._timers, self._callbacks
        while timers and (timers[0][3].cancelled() or timers[0][0] <= self.now):
            _, _, life, handle = heapq.heappop(timers)
            if not handle.cancelled():
                self._admit(life, handle, timer=True)
        if not callbacks:
            if not timers:
                raise Stuck("nothing will ever happen again")
            self.now = max(self.now, timers[0][0])
            return
        for _ in range(len(callbacks)):
            owner, callback = callbacks.popleft()
            if callback.cancelled():
                continue
            if owner is not None and (owner.over or owner.frozen):
                self._admit(owner, callback, timer=False)
                continue
            self.now += STEP_S
            self.steps += 1
            callback._run()
        if self.steps > STEPS_MAX:
            raise Stuck(f"{STEPS_MAX} callbacks, and no end")

    def _admit(self, life: Life | None, handle: asyncio.Handle, *, timer: bool) -> None:
        """Queues a callback that is due, or keeps or drops it, depending on its life."""
        if life is None or not (life.over or life.frozen):
            self._callbacks.append((life, handle))
        else:
            (life.dropped if life.over else life.held).append((timer, handle))

    # Tasks.

    def create_task(
        self,
        coro: Any,
        *,
        name: object = None,
        context: contextvars.Context | None = None,
    ) -> asyncio.Task[Any]:
        task: asyncio.Task[Any] = asyncio.Task(coro, loop=self, context=context)
        # Tasks of a killed process never end. They must not be garbage-collected during the simulation, as that would
        # run their cleanup code, which does not run in a killed process.
        task._log_destroy_pending = False  # type: ignore[attr-defined]  # as BaseEventLoop does
        self._tasks.append(task)
        if len(self._tasks) > self._sweep_above:
            self._tasks = [kept for kept in self._tasks if not kept.done()]
            self._sweep_above = 1_000 + 2 * len(self._tasks)
        return task

    # Other threads.

    def run_in_executor[*Ts, T](
        self, executor: Executor | None, func: Callable[[Unpack[Ts]], T], *args: *Ts
    ) -> asyncio.Future[T]:
        """Runs a function after a delay, without a thread. Functions of one executor run in order."""
        life = _LIFE.get()
        future = _Job[T](loop=self)
        future.life = life
        start = self.now
        if executor is not None:
            start = max(start, self._busy_until.get(executor, 0.0))
        before_s, after_s = (1e-4, 1e-4) if life is None else life.jobs(start)
        if executor is not None:
            self._busy_until[executor] = start + before_s + after_s

        def run() -> None:
            try:
                result = func(*args)
            except Cut:
                assert life is not None
                life.cut()
            except Exception as error:
                self.after(after_s, life, _fail, future, error)
            else:
                self.after(after_s, life, _fulfil, future, result)

        self.after(start - self.now + before_s, life, run)
        return future

    def run_next(self, executor: Executor, call: Callable[[], None]) -> asyncio.Future[None] | None:
        """Runs a function at once, unless it would overtake others of the executor. Then it returns a future."""
        if self._busy_until.get(executor, 0.0) >= self.now:
            return self.run_in_executor(executor, call)
        return call()

    # The end.

    def _record_error(self, _: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        # The handler of a callback's error does not run in the context of the callback.
        handle = context.get("handle")
        life = _LIFE.get() if handle is None else handle._context.get(_LIFE)
        if isinstance(job := context.get("future"), _Job):
            life = job.life  # It may have been killed before the callback that retrieves the error.
        if self._buried or (life is not None and life.over):
            return
        error = context.get("exception")
        if isinstance(error, Cut) and life is not None:
            life.cut()
            return
        self.unhandled_errors.append(f"{context.get('message')}: {error!r}")

    def bury(self) -> None:
        """Ends all pending tasks without any effect."""
        self._buried = True
        previous = asyncio._get_running_loop()
        asyncio._set_running_loop(self)
        try:
            for task in self._tasks:
                coroutine = task.get_coro()
                if not task.done() and isinstance(coroutine, Coroutine):
                    # A TaskGroup wraps GeneratorExit in a group, which `suppress` looks into.
                    with suppress(RuntimeError, GeneratorExit):
                        coroutine.close()
        finally:
            asyncio._set_running_loop(previous)
        self._tasks.clear()
        self._callbacks.clear()
        self._timers.clear()


@contextmanager
def simulated() -> Iterator[SimLoop]:
    """Provides a loop; at the end, pending tasks are ended without any effect."""
    loop = SimLoop()
    try:
        yield loop
    finally:
        loop.bury()
        loop.close()


def _fulfil[T](future: asyncio.Future[T], result: T) -> None:
    if not future.done():
        future.set_result(result)


def _fail(future: asyncio.Future[Any], error: Exception) -> None:
    if not future.done():
        future.set_exception(error)
