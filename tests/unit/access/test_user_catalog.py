"""A user's list of services is correct for any rights, and is built without scanning the hidden services."""

from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator.access.user_catalog import UserCatalog
from coordinator.catalog.reading.cache import RevisionCache
from coordinator.state.accounts import Rights
from coordinator.state.model import Access, Permission

NAMES = st.text("a-.0", min_size=1, max_size=3)
BOUNDS = st.one_of(
    st.text("a-./0", max_size=4).map(lambda rest: f"/services/{rest}".encode()),
    st.sampled_from([b"/", b"/services", b"/services0", b"/t", b"/services/a\xff"]),
)


def catalog_of(names: list[str], ranges: list[tuple[bytes, bytes]]) -> UserCatalog:
    rights = Rights([Permission(low, high, Access.READ) for low, high in ranges])
    whole = SimpleNamespace(services=lambda: tuple(sorted(names)), names_version=1)
    return UserCatalog(
        SimpleNamespace(catalog=whole, visible=RevisionCache(0)), SimpleNamespace(rights=rights)
    )


@pytest.mark.ci
@given(st.sets(NAMES), st.lists(st.tuples(BOUNDS, BOUNDS | st.just(b"")), max_size=4))
def test_the_list_has_exactly_the_services_that_are_shown(names: set, ranges: list) -> None:
    catalog = catalog_of(names, ranges)
    assert catalog.services() == tuple(filter(catalog.shows, sorted(names)))


def test_hidden_services_are_not_looked_at() -> None:
    names = ["shop", *(f"{start}{n}" for start in ("a", "shop-", "shopping") for n in range(99))]
    catalog = catalog_of(names, [(b"/services/shop/", b"/services/shop0")])
    asked, shows = [], catalog.shows
    catalog.shows = lambda name: asked.append(name) or shows(name)
    assert catalog.services() == ("shop",) and len(asked) == 2
