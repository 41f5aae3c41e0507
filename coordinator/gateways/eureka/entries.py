"""An instance of the catalog as Eureka's clients see it."""

from typing import Any

import msgspec

from coordinator.catalog.conventions import full_metadata
from coordinator.catalog.instances import Instance
from coordinator.gateways.eureka.details import (
    DURATION_S,
    RENEWAL_S,
    Details,
    derived_details,
    own_details,
    permitted,
)
from coordinator.gateways.eureka.formats import Format
from coordinator.gateways.eureka.statuses import UNKNOWN, UP, standing_of
from coordinator.node.interface import State


class ListedInstance(msgspec.Struct, gc=False):
    """One version of an instance, with its cached encodings. The garbage collector does not track these objects."""

    instance: Instance
    app: str
    status: str
    _details: Details
    _is_own: bool
    """Whether the instance was registered through Eureka's API."""
    _encoded: dict[str, bytes] = {}
    """The cached encodings, by media type."""

    @classmethod
    def of(cls, state: State, instance: Instance, *, last_resort: bool = False) -> ListedInstance:
        """`last_resort` means that the service has no healthy instance.

        In that case, an unhealthy instance is listed as UP so that clients try it, provided that it qualifies as a
        fallback (see `Instance.spare`) and had itself reported UP.
        """
        own = own_details(instance)
        details = permitted(state, instance, own or derived_details(instance))
        used = last_resort and instance.spare and details.ready
        status = UP if used else standing_of(instance.state).status
        return cls(instance, instance.spelled(str.upper), status, details, own is not None)

    def looks_like(self, other: ListedInstance) -> bool:
        """Returns whether this instance and `other` would be encoded identically."""
        same = self.instance is other.instance and self.status == other.status
        return same and self._details == other._details

    def addresses(self, field: str) -> list[str]:
        """Returns the virtual addresses in the field `vipAddress` or `secureVipAddress`."""
        texts: dict[Any, str] = self._details.texts
        return texts[field].split(",") if field in texts else []

    def encoded(self, format: Format, action: str) -> tuple[bytes, bytes]:
        """Returns the encoded instance in two parts: its cached fields, and the closing bytes.

        The closing bytes contain `action`, which tells clients whether the instance was added, modified or deleted.
        """
        found = self._encoded.get(format.media_type)
        if found is None:
            found = self._encoded[format.media_type] = format.instance(self._fields())
        return found, format.endings[action]

    def _fields(self) -> dict[str, Any]:
        details, instance = self._details, self.instance
        fields: dict[str, Any] = {"instanceId": instance.full_id} if details.has_id else {}
        return fields | {
            "hostName": details.host_name,
            "app": self.app,
            "ipAddr": details.ip_address,
            "status": self.status,
            "overriddenStatus": standing_of(instance.own_state).override or UNKNOWN,
            "port": _port(*details.port),
            "securePort": _port(*details.secure_port),
            "countryId": details.country,
            "dataCenterInfo": _data_center(details),
            "leaseInfo": {
                "renewalIntervalInSecs": details.renewal_s or RENEWAL_S,
                "durationInSecs": details.duration_s or DURATION_S,
                "registrationTimestamp": details.registered_ms,
                "lastRenewalTimestamp": details.registered_ms,
                "evictionTimestamp": 0,
                "serviceUpTimestamp": details.registered_ms if details.ready else 0,
            },
            "metadata": dict(instance.metadata if self._is_own else full_metadata(instance)),
            **{str(name): text for name, text in details.texts.items()},
            "isCoordinatingDiscoveryServer": "false",
            "lastUpdatedTimestamp": str(details.registered_ms),
            "lastDirtyTimestamp": str(details.dirty_ms),
        }


def _port(number: int, enabled: bool) -> dict[str, object]:
    return {"$": number, "@enabled": "true" if enabled else "false"}


def _data_center(details: Details) -> dict[str, object]:
    if details.data_center == "Amazon":
        metadata = details.data_center_metadata
        return {"@class": "com.netflix.appinfo.AmazonInfo", "name": "Amazon", "metadata": metadata}
    default = "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo"
    return {"@class": default, "name": details.data_center}
