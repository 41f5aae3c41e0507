"""Records dead services, and reports them over HTTP, gRPC and in the metrics. `catalog/` detects them."""

from coordinator.features.dead_services.endpoints import DeadServiceApi
from coordinator.features.dead_services.metrics import DeadServiceMetrics
from coordinator.features.dead_services.recorder import Recorder
from coordinator.features.dead_services.service import service_for
from coordinator.features.dead_services.settings import DeadServiceSettings
from coordinator.http_framework.json_api import JsonApi
from coordinator.plugins.interface import Host
from coordinator.state.model import SYSTEM


def setup(host: Host) -> None:
    """Registers the task, the endpoints and the metrics."""
    system = host.acting_as(SYSTEM)
    recorder = Recorder(system, host.audit)
    host.task("dead services", recorder.run)
    host.shared(JsonApi).add(DeadServiceApi(recorder).endpoints)
    host.grpc(lambda user: [service_for(user, recorder)], lambda error, call: error)
    host.metrics(DeadServiceMetrics(system, host.settings.of(DeadServiceSettings)))
