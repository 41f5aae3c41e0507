"""`coordinator import-consul` copies a real Consul, follows it, and compares."""

from __future__ import annotations

import signal
import subprocess
import sys

import pytest

from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]


def test_import(real, ours) -> None:
    command = [sys.executable, "-m", "coordinator", "import-consul"]
    command += ["--from", f"http://{real.address}", "--to", ours.address]

    def ports(query: str = "") -> set[int]:
        return {each["Service"]["Port"] for each in ours.get(f"health/service/web{query}").json}

    for number in range(70):
        real.put(f"kv/many/{number}?flags={(1 << 64) - 1}", b"x")
    real.put("kv/large%20%3F", bytes(400_000))
    real.put("kv/folder/")
    check = {"TTL": "10m", "Status": "passing"}
    web = {"Name": "web", "Port": 1, "Tags": ["a=b c"], "Meta": {"k": "v"}, "Check": check}
    real.put("agent/service/register", web)
    elsewhere = {"Node": "Other", "Address": "127.0.0.2"}
    real.put("catalog/register", elsewhere | {"Service": {"Service": "web", "Port": 2}})
    ours.put("agent/service/register", {"Name": "web", "ID": "moved", "Port": 3})
    ours.put("kv/old", b"")
    refused = subprocess.run([*command, "--once"], capture_output=True, text=True)
    assert refused.returncode == 1 and "--overwrite" in refused.stderr
    with subprocess.Popen(
        [*command, "--overwrite"], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            assert "copied 75" in process.stderr.readline()
            assert ports("?passing") == {1, 2, 3} and ours.get("kv/old").status == 404
            real.put("agent/check/fail/service:web")
            wait_until(lambda: ports("?passing") == {2, 3}, 60)
            real.put("catalog/deregister", elsewhere)
            wait_until(lambda: ports() == {1, 3}, 60)
            real.put("kv/many/1", b"new")
            wait_until(lambda: ours.get("kv/many/1?raw").body == b"new", 20)
            real.ask("DELETE", "kv/many/2")
            wait_until(lambda: ours.get("kv/many/2").status == 404, 20)
            process.send_signal(signal.SIGINT)
            output, errors = process.communicate(timeout=120)
        finally:
            process.kill()
    assert process.returncode == 0 and output.endswith("72: no differences\n"), output + errors
    assert ours.get("kv/many/3").json[0]["Flags"] == (1 << 64) - 1
