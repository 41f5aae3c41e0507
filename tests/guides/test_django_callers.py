"""Runs docs/guides/discovery.md with Django, to test which `Host` Django accepts and that a 404 ejects no server."""

import os
import socket
import subprocess
import sys

import httpx
import pytest

from coordinator_client import http_transport
from tests.guides.programs import WAIT_S, library

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

SHOP = """
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=["127.0.0.1", "shop", "my_shop", "shop.example.com"],
    MIDDLEWARE=["django.middleware.common.CommonMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
)
urlpatterns = [path("", lambda request: HttpResponse("welcome"))]
app = get_wsgi_application()
"""


@pytest.fixture
def port(tmp_path):
    (tmp_path / "shop.py").write_text(SHOP)
    variables = os.environ | {"PYTHONPATH": str(library("django"))}
    with socket.create_server(("127.0.0.1", 0)) as listener:
        number = listener.fileno()
        command = [sys.executable, "-m", "gunicorn", f"--bind=fd://{number}", "shop:app"]
        with subprocess.Popen(command, cwd=tmp_path, env=variables, pass_fds=[number]) as server:
            yield listener.getsockname()[1]
            server.terminate()


def test_the_host_must_be_allowed(client, port):
    for service, host, status in (
        ("shop", None, 200),
        ("unlisted", None, 400),
        ("my_shop", None, 400),
        ("unlisted", "shop.example.com", 200),
    ):
        with (
            client.register(service, "127.0.0.1", port),
            client.discover(service) as view,
            httpx.Client(transport=http_transport(view, host=host), timeout=WAIT_S) as http,
        ):
            assert http.get(f"http://{host or service}/").status_code == status


def test_missing_pages_eject_a_server_only_if_they_count_as_failures(client, port):
    with (
        client.register("shop", "127.0.0.1", port),
        client.register("shop", "127.0.0.1", port),
        client.discover("shop") as view,
        httpx.Client(timeout=WAIT_S, trust_env=False) as http,
    ):
        for reported, left in ((True, 2), (False, 1)):
            balancer = view.balancer()
            for _ in range(12):
                with pytest.raises(httpx.HTTPStatusError, match="404"), balancer.pick() as call:
                    response = http.get(f"http://{call.endpoint}/missing")
                    if reported:
                        call.done(ok=response.status_code < 500)
                    response.raise_for_status()
            assert len(balancer.instances()) == left
