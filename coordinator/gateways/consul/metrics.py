"""Builds the reply to `agent/metrics`, both on a cluster node and on an agent."""

import time
from collections.abc import Iterable, Mapping

from aiohttp import web

from coordinator.gateways.consul.calls import reply

Metric = tuple[str, Mapping[str, str], float]
"""The name, labels and value of a metric."""

_PROMETHEUS = "text/plain; version=0.0.4; charset=utf-8"
_ESCAPES = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


def metrics_reply(request: web.Request, metrics: Iterable[Metric]) -> web.Response:
    """Returns the metrics as JSON, or in Prometheus's text format if the request asks for that."""
    accepted = request.headers.get("Accept", "")
    scraped = "application/openmetrics-text" in accepted or "version=0.0.4" in accepted
    if scraped or request.query.get("format") == "prometheus":
        text = "".join(_line(*metric) for metric in metrics)
        return web.Response(
            body=text.encode(errors="replace"), headers={"Content-Type": _PROMETHEUS}
        )
    # Report every metric as a gauge. Consul's counters cover only the last ten seconds, whereas ours are running
    # totals.
    gauges = [{"Name": name, "Value": value, "Labels": labels} for name, labels, value in metrics]
    now = time.strftime("%Y-%m-%d %H:%M:%S +0000 UTC", time.gmtime())
    return reply({"Timestamp": now, "Gauges": gauges, "Points": [], "Counters": [], "Samples": []})


def _line(name: str, labels: Mapping[str, str], value: float) -> str:
    pairs = ",".join(f'{label}="{text.translate(_ESCAPES)}"' for label, text in labels.items())
    return f"{name}{{{pairs}}} {value}\n" if pairs else f"{name} {value}\n"
