"""Mutations of Eureka's API: its deltas, its overrides, its parser, and what users may see."""

from tests.mutations.mutation import Mutation


def of_eureka(name: str, module: str, old: str, new: str, test: str) -> Mutation:
    """A mutation of `coordinator/gateways/eureka/<module>.py`."""
    file = f"coordinator/gateways/eureka/{module}.py"
    return Mutation(name, file, old, new, f"tests/unit/gateways/eureka/test_{test}.py")


MUTATIONS = [
    of_eureka(
        "users-share-no-cached-reply-of-eureka",
        "registry",
        "key = self._widened(question), format, compressed, viewer, step",
        "key = self._widened(question), format, compressed, step",
        "leases",
    ),
    of_eureka(
        "a-delta-hides-deleted-instances-of-other-users",
        "registry",
        "name != NODES and shows(name) and",
        "name != NODES and",
        "leases",
    ),
    of_eureka(
        "a-delta-is-of-the-revision-of-its-hash",
        "registry",
        "await self._read(revisions[name], instances, services.get(name))",
        "await self._read(revisions[name], catalog.endpoints(name), services.get(name))",
        "registry",
    ),
    of_eureka(
        "a-delta-lists-deletions-last",
        "registry",
        "deleted.append(entry)",
        "add(entry, DELETED)",
        "registry",
    ),
    of_eureka(
        "a-delta-without-history-lists-every-instance",
        "recent_changes",
        "return self._lost_ms < since_ms",
        "return True",
        "registry",
    ),
    of_eureka(
        "an-overtaken-registration-is-ignored",
        "leases",
        "if report.dated and details.dirty_ms > report.details.dirty_ms:",
        "if False:",
        "leases",
    ),
    of_eureka(
        "changes-of-an-instance-of-eureka-are-atomic",
        "leases",
        "tuple(map(writes.as_found, self.keys, found, strict=True)),",
        "(),",
        "leases",
    ),
    of_eureka(
        "xml-has-no-entities",
        "xml_text",
        "    parser.StartDoctypeDeclHandler = _refuse_doctype\n",
        "",
        "reports",
    ),
]
