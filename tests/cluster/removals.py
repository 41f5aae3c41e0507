"""Observes how instances are removed."""

import json

WAIT_S_MAX = 30
ORDERLY = ("draining", "session-closed")


def removals(watch, count):
    """Returns the last state and the cause of the next removals that a watch of a service's keys reports."""
    states, found = {}, []
    while len(found) < count:
        for event in watch.next(timeout_s=WAIT_S_MAX).events:
            kind, id = event.kv.name.split("/")[-2:]
            if kind == "state" and event.is_put:
                states[id] = json.loads(event.kv.value)["state"]
            elif kind == "instances" and not event.is_put:
                found.append((states.get(id), event.cause.value))
    return found
