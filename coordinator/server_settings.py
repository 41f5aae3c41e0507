"""The sections of settings that gateways and features declare."""

from coordinator.checks.settings import CheckSettings
from coordinator.gateways.configuration.settings import RefreshSettings
from coordinator.gateways.dns.settings import DnsSettings
from coordinator.gateways.flags.settings import FlagSettings
from coordinator.gateways.redis.settings import RedisSettings
from coordinator.gateways.webhooks.settings import WebhookSettings

SECTIONS = (
    RedisSettings,
    DnsSettings,
    CheckSettings,
    WebhookSettings,
    FlagSettings,
    RefreshSettings,
)
