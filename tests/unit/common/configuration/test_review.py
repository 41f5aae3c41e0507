"""Tests the warnings about writing a document."""

from coordinator_common.configuration.keys import Place
from coordinator_common.configuration.review import warnings

SHARED = Place("application", "default", "main", "json")
OWN = Place("orders", "default", "main", "json")


def warnings_with(shared: bytes, own: bytes) -> list[str]:
    return list(warnings(OWN, None, {SHARED.key.encode(): shared, OWN.key.encode(): own}))


def test_the_fault_of_another_document_is_named() -> None:
    (warning,) = warnings_with(shared=b"{", own=b"{}")
    assert warning.startswith(
        f"programs can't use {OWN.key} until this is corrected: {SHARED.key}: line 1: "
    )


def test_a_document_gets_no_warning_about_its_own_fault() -> None:
    assert warnings_with(shared=b"{}", own=b"{") == []
