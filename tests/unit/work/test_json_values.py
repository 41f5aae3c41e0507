"""The values in a JSON text are counted without parsing the text."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator.errors import RequestError
from coordinator.gateways.consul.documents import Document, decode
from coordinator.gateways.consul.errors import ConsulError
from coordinator.http_framework.endpoints import read_document
from coordinator.work.json_values import has_more_values

TEXTS = st.text('"\\,[{:é')
VALUES = st.recursive(
    st.none() | st.integers() | TEXTS,
    lambda inner: st.lists(inner) | st.dictionaries(TEXTS, inner),
    max_leaves=12,
)


def count(value: Any) -> int:
    if not isinstance(value, dict | list):
        return 0
    items = value.values() if isinstance(value, dict) else value
    return max(len(items), 1) + sum(map(count, items))


@pytest.mark.ci
@given(VALUES)
def test_the_count_is_exact_whatever_the_texts_contain(value: Any) -> None:
    text, values = json.dumps(value, ensure_ascii=False).encode(), count(value)
    assert not has_more_values(text, values)
    assert not values or has_more_values(text, values - 1)


def test_gateways_count_before_they_parse() -> None:
    text = b"[" + b"{}," * 150_000 + b"mistake"
    with pytest.raises(RequestError, match="more than 250000 values"):
        read_document(list[Any], text)
    with pytest.raises(ConsulError, match="more than 20000 values"):
        decode(list[Document], text)
