"""The charts of the cluster's page fit on the screen, whatever figures they show."""

import json

import pytest

from tests.dashboard.checks import OUT_OF_SIGHT, check_view

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("dashboard")]

WIDTHS = (320, 390, 641, 901)
"""The widths of two phones, and the smallest width of each wider layout."""


@pytest.mark.parametrize("latency_ms", [2.5, 888])
def test_the_captions_of_a_busy_cluster_fit(page, latency_ms):
    sample = {
        "time": "2027-01-01T22:58:58Z",
        "commits_per_s": 18_888,
        "latency_ms": {"p50": latency_ms, "p99": latency_ms},
        "members": [],
    }
    start = json.dumps({"samples": [sample], "elections": []})
    body, before = f"event: start\ndata: {start}\n\n", page.viewport_size
    page.route(
        "**/cluster/live", lambda route: route.fulfill(body=body, content_type="text/event-stream")
    )
    try:
        page.goto("/")
        chart = page.locator(".chart", has_text=f"{latency_ms} ms")
        chart.wait_for()
        check_view(page, "busy-cluster")
        for width in WIDTHS:
            page.set_viewport_size({"width": width, "height": 800})
            # Under the pointer, the caption also shows the time of the sample.
            chart.locator(".plot").hover()
            chart.locator("figcaption .quiet").wait_for()
            assert not page.evaluate(OUT_OF_SIGHT), width
    finally:
        page.unroute("**/cluster/live")
        page.set_viewport_size(before)
