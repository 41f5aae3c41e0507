"""The settings that must be the same on all members, which `coordctl doctor` compares. None of them is secret."""

from coordinator.settings.core import Settings
from coordinator.settings.fields import declared, is_served

AGREED = frozenset(
    (
        *("login_required", "auth_from_start", "tls_optional", "peer_tls_optional"),
        "tls_client_cert_optional",
        *("consul_prefix", "zookeeper_prefix", "zookeeper_services_path", "eureka_probes"),
        *("state_size_bytes_max", "disk_free_bytes_min", "peer_frame_size_bytes_max"),
        *("request_size_bytes_max", "key_size_bytes_max", "account_name_size_bytes_max"),
        *("guard_share_percent", "guard_instances_min", "guard_window_ms"),
    )
)


def agreed_settings(settings: Settings) -> dict[str, str]:
    """Returns the values of the `AGREED` settings by full name, except for protocols that this node doesn't serve."""
    found = {}
    for section in settings.sections:
        for each in declared(type(section)):
            # Always include `eureka_probes`: even without its own address, Eureka's API is served on the client port.
            if each.name in AGREED and (is_served(section) or each.name == "eureka_probes"):
                value = getattr(section, each.name)
                found[each.full_name] = str(value).lower() if type(value) is bool else str(value)
    return found
