"""docs/guides/deploy-a-service.md with gunicorn, uvicorn and Django: no call fails, and no caller retries."""

import contextlib
import subprocess
import sys
import time

import httpx
import pytest
import yaml

from tests.cluster.web_servers import FILES, SERVERS, load, running
from tests.guides.programs import WAIT_S, library
from tests.support.guides import started
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

SLOW = "import time; time.sleep(3)\n"
BROKEN = SLOW + "open('failed', 'w').close()\nimport a_missing_module\n"
DJANGO_VIEW = """
from django.views.decorators.csrf import csrf_exempt
urlpatterns.append(path("pay", csrf_exempt(lambda request: HttpResponse(request.body))))
"""


class Releases(contextlib.ExitStack):
    """Starts releases of one application, each in its own folder and at its own port."""

    def __init__(self, cluster, folder, command, files, module):
        super().__init__()
        self.cluster, self.folder = cluster, folder
        self.command, self.files, self.module = command, files, module

    def start(self, name, imports=""):
        """Returns the process and the endpoint of a release whose module begins with `imports`."""
        [port] = find_free_ports(1)
        files = self.files | {self.module: imports + self.files[self.module]}
        server = running(self.command, self.folder / name, self.cluster, files, port)
        return self.enter_context(server), f"127.0.0.1:{port}"

    def passes(self, endpoint, within_s):
        """Returns whether the guide's script allows the old release to be stopped."""
        command = f"sh wait-passing.sh {endpoint} {within_s}"
        with started(command, self.folder / "old", self.cluster) as script:
            return script.wait(within_s + WAIT_S) == 0


def django_project(folder):
    """Returns the files of a new Django project, with the guide's settings and URLs."""
    subprocess.run([sys.executable, "-m", "django", "startproject", "shop", folder], check=True)
    made = {file.stem: file.read_text().replace("shop.", "") for file in folder.glob("shop/*.py")}
    return {
        "settings.py": made["settings"] + "DEBUG = False\n" + FILES["settings.py"],
        "urls.py": FILES["urls.py"] + DJANGO_VIEW,
        "payments_wsgi.py": made["wsgi"] + "app = application\n",
        "payments_asgi.py": made["asgi"] + "app = application\n",
    }


MODULES = {
    "gunicorn": "payments_wsgi.py",
    "uvicorn": "payments_asgi.py",
    "lifespan": "payments_lifespan.py",
    "gunicorn-django": "urls.py",
    "uvicorn-django": "urls.py",
}
"""For each kind of server, this names the module that is slow or broken in a new release."""


@pytest.fixture
def releases(kind, cluster, tmp_path, monkeypatch):
    server, _, django = kind.partition("-")
    files = dict(FILES)
    if django:
        monkeypatch.setenv("PYTHONPATH", str(library("django")), prepend=":")
        files |= django_project(tmp_path)
    with Releases(cluster, tmp_path, SERVERS[server], files, MODULES[kind]) as releases:
        yield releases


@pytest.fixture
def view(client):
    with client.discover("payments", healthy=True) as view:
        yield view


def stop(old, answered):
    """Stops the old release, and waits for further answers."""
    old.terminate()
    old.wait(WAIT_S)
    before = answered.total()
    wait_until(lambda: answered.total() > before + 20)


@pytest.mark.parametrize("kind", MODULES)
def test_a_broken_release_gets_no_call_and_the_next_one_takes_over(releases, view, tmp_path):
    old, old_endpoint = releases.start("old")
    view.wait_for(1, WAIT_S)
    with load(view) as answered:
        broken, endpoint = releases.start("broken", BROKEN)
        wait_until((tmp_path / "broken/failed").exists, WAIT_S)
        assert not releases.passes(endpoint, within_s=3)
        broken.terminate()

        _, endpoint = releases.start("new", SLOW)
        assert releases.passes(endpoint, WAIT_S)
        stop(old, answered)
    assert answered.keys() == {old_endpoint, endpoint}


@pytest.mark.parametrize("kind", ["gunicorn", "uvicorn", "gunicorn-django"])
def test_a_rolling_update_by_the_rules_of_kubernetes(releases, view):
    """The test acts as the Deployment's controller, which knows only its own probe."""
    spec = yaml.safe_load(FILES["deployment.yaml"])["spec"]
    assert spec["strategy"]["rollingUpdate"]["maxUnavailable"] == 0
    path = spec["template"]["spec"]["containers"][0]["readinessProbe"]["httpGet"]["path"]
    # The update must also work for a reader who keeps the default interval of checks.
    for name, text in releases.files.items():
        releases.files[name] = text.replace("--check-interval 1 ", "")

    def is_ready(endpoint):
        with contextlib.suppress(httpx.TransportError):
            return probes.get(f"http://{endpoint}{path}").is_success

    old, _ = releases.start("old")
    view.wait_for(1, WAIT_S)
    with load(view) as answered, httpx.Client(timeout=1) as probes:
        _, endpoint = releases.start("new", SLOW)
        wait_until(lambda: is_ready(endpoint), WAIT_S)
        time.sleep(spec["minReadySeconds"])
        stop(old, answered)
    assert answered[endpoint]
