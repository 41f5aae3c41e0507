"""Detects whether the program runs under gevent or eventlet."""

import sys


def uses_gevent() -> bool:
    """Returns whether gevent has replaced the threads of this program by greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def uses_greenlets() -> bool:
    """Returns whether gevent or eventlet has replaced the threads of this program by greenlets."""
    patcher = sys.modules.get("eventlet.patcher")
    return uses_gevent() or (patcher is not None and bool(patcher.is_monkey_patched("thread")))
