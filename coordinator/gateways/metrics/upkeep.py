"""Metrics about certificates and backups, which need an operator's regular attention."""

import time
from collections.abc import Iterator

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from coordinator.metrics.families import gauge
from coordinator.metrics.measures import Measures


class UpkeepCollector(Collector):
    """Collects the metrics of certificates and backups. They have no samples if TLS or backups are off."""

    def __init__(self, measures: Measures) -> None:
        self._measures = measures

    def collect(self) -> Iterator[Metric]:
        """Yields all metrics."""
        files = self._measures.certificates()
        yield gauge(
            "coordinator_certificate_expiry_timestamp_seconds",
            "Earliest expiry time in the certificate chains that are in use. The label `setting` names the setting "
            "for the certificate file.",
            "setting",
            {each.setting: each.expires_s for each in files},
        )
        yield gauge(
            "coordinator_certificate_renewal_due",
            "Whether a certificate expires so soon that the node warns about it. The label `setting` names the "
            "setting for the certificate file.",
            "setting",
            {each.setting: time.time() >= each.warn_s for each in files},
        )
        yield gauge(
            "coordinator_certificate_reload_failing",
            "Whether changed TLS files could not be loaded, so that only their usable parts are taken. The label "
            "`setting` names the certificate's setting, even if the fault is in its key file or CA file.",
            "setting",
            {f.setting: bool(f.reload_error) for f in files if f.setting.endswith("cert_file")},
        )
        newest = GaugeMetricFamily(
            "coordinator_backup_timestamp_seconds",
            "When the newest backup in `backup_dir` was taken, or 0 if there is no backup.",
        )
        interval = GaugeMetricFamily(
            "coordinator_backup_interval_seconds", "How often this member takes a backup."
        )
        failing = GaugeMetricFamily(
            "coordinator_backup_failing",
            "Whether the last attempt to take a scheduled backup failed.",
        )
        if (status := self._measures.backups) is not None:
            newest.add_metric([], status.newest_s)
            interval.add_metric([], status.interval_s)
            failing.add_metric([], float(bool(status.error)))
        yield from (newest, interval, failing)
