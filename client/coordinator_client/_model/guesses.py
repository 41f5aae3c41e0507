"""Says what to write instead of a name that a user has guessed, often from another library. See `hints`."""

import difflib
import inspect
from collections.abc import Callable
from typing import Any

from coordinator_client._model.durations import FORMER

INSTEAD = {
    "Client": {
        "set create write setex setnx update": "put(key, value), with ttl_s=… for a key that expires",
        "exists has contains": "get(key), which returns None for a missing key",
        "get_prefix get_all keys items list scan": "range(key, prefix=True)",
        "get_children ls": "children(path)",
        "remove pop delete_prefix": "delete(key), with prefix=True for many keys",
        "lease grant expire": "put(key, value, ttl_s=…), or session(ttl_s=…) for keys that end with the program",
        "kv": "the client's own get(key), put(key, value), range(key) and delete(key)",
        "agent catalog health": "register(service, address, port) or discover(service)",
        "watch_prefix add_watch_callback": "watch(key, prefix=True), or cache(prefix, on_change=…)",
        "transaction pipeline replace": "txn().when(…).then(…).commit()",
        "incr decr": "counter(name).add(n)",
        "start connect ensure_path": "put(key, value) or any other call at once: it needs no preparation",
        "stop disconnect": "close()",
        "*": "get, put, delete, range, watch, txn, session, lock, register, discover, config, flags, "
        "or another name in dir(client)",
    },
    "Lock Semaphore": {
        "lock": "acquire()",
        "unlock close": "release()",
        "locked is_acquired owned": "the property held",
    },
    "Election": {"acquire elect": "campaign(value)", "release cancel": "resign()"},
    "RWLock": {"*": "reader() or writer(), which return locks"},
    "Registration": {"deregister unregister release stop": "close()"},
    "ServiceView": {
        "get pick choose all list": "instances() for all, or balancer().pick() for one"
    },
    "Flags": {
        "is_enabled enabled is_on variation": "get(key, default), as in get('checkout', False)"
    },
    "Queue PriorityQueue": {"get pop": "take()", "qsize empty": "size()"},
    "KeyValue": {"*": ".value for the value as bytes, .text for the value as str, or .key"},
    "connect": {
        "host hosts port url *": "one string for all addresses, as in connect('db1:2379,db2:2379')"
    },
    "__init__": {"*": "connect('host:port') to make a client"},
    "get": {
        "prefix recurse": "range(key, prefix=True)",
        "default *": "get(key), which returns None for a missing key",
    },
    "put": {"ex expire": "ttl_s", "lease ephemeral": "session=…, with an open client.session()"},
    "delete range": {"recursive recurse": "prefix=True"},
    "watch": {
        "callback func *": "a loop over the result of watch(key), or cache(prefix, on_change=…)"
    },
    "acquire": {"blocking block": "try_acquire(), which does not wait, or acquire(), which does"},
    "register discover": {"name": "service", "host ip": "address"},
}
"""What to use instead of guessed attributes of a class, or of guessed keywords of a function.

Names that share an entry are separated by spaces. For a class, `*` stands for any other attribute. For a function, it
stands for positional arguments that don't fit.
"""

_ADVICE = {
    (owner, guess): advice
    for owners, entries in INSTEAD.items()
    for guesses, advice in entries.items()
    for owner in owners.split()
    for guess in guesses.split()
}
_INTERNAL = {"check_open", "forget", "restart_in_child", "wake"}
"""Methods without an underscore that only the library calls."""


def explain_attribute(error: AttributeError, owner: object, name: str) -> None:
    """Adds to the error what the object offers instead of the attribute `name`."""
    kinds = type(owner).__mro__
    if any(name in vars(kind) for kind in kinds):
        return  # The attribute exists, and its own code has failed.
    own = next(kind for kind in kinds if _is_ours(kind))
    if advice := _ADVICE.get((own.__name__, name)):
        error.obj = None  # Otherwise Python suggests a name that only looks similar, such as `get` for `set`.
    elif not (advice := _ADVICE.get((own.__name__, "*"))):
        names = (each for each in dir(own) if not each.startswith("_") and each not in _INTERNAL)
        advice = f"one of {', '.join(names)}"
    error.args = (f"{error}: use {advice}",)


def explain_call(
    error: TypeError,
    function: Callable[..., Any],
    arguments: tuple[Any, ...],
    named: dict[str, Any],
) -> None:
    """Adds the function's parameters to the error, and the nearest ones, unless the arguments fit the function."""
    signature = inspect.signature(function)
    if not _is_ours(function) or _fits(signature, arguments, named):
        return
    name = function.__name__
    offered = {
        each.name: each.replace(annotation=each.empty)
        for each in signature.parameters.values()
        if each.name != "self" and each.default is not FORMER
    }
    unknown = [keyword for keyword in named if keyword not in signature.parameters]
    sentences = []
    for keyword in unknown:
        if advice := _ADVICE.get((name, keyword)) or _nearest(keyword, list(offered)):
            sentences.append(f"Instead of {keyword!r}, use {advice}.")
    if name == "__init__":
        sentences = [f"Use {_ADVICE[name, '*']}."]
    else:
        if len(arguments) > 1 and not unknown and (advice := _ADVICE.get((name, "*"))):
            sentences.append(f"Use {advice}.")
        sentences.append(f"The parameters are {name}{inspect.Signature(list(offered.values()))}")
    # Since version 3.13, Python may end its message with a question.
    error.args = (" ".join([str(error) if str(error).endswith("?") else f"{error}.", *sentences]),)


def _is_ours(defined: Any) -> bool:
    """Returns whether a class or function belongs to the library, and not to a subclass in the program."""
    return bool(defined.__module__.startswith("coordinator_client."))


def _fits(signature: inspect.Signature, arguments: tuple[Any, ...], named: dict[str, Any]) -> bool:
    try:
        signature.bind(*arguments, **named)
    except TypeError:
        return False
    return True


def _nearest(keyword: str, names: list[str]) -> str | None:
    return next(iter(difflib.get_close_matches(keyword, names, 1, 0.7)), None)
