"""A node trusts the same servers as curl."""

import ssl

from coordinator.net.outbound import tls


async def test_the_rules_of_verification_are_fixed(monkeypatch):
    monkeypatch.setattr(tls, "_contexts", {})
    context = await tls.client_context()
    assert context.verify_flags == ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, True)
    assert context.minimum_version == ssl.TLSVersion.TLSv1_2
