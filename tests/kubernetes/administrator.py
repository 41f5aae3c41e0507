"""Runs the manual's commands on the Kubernetes node. Each scenario has its own folder and namespace."""

import json
import re
import secrets
import shutil
import subprocess
import threading
import time
from contextlib import ExitStack, contextmanager, suppress

from scripts.environment import ROOT
from tests.containers.engine import WAIT_S
from tests.kubernetes.cluster import IMAGE
from tests.support.waiting import wait_until

BLOCK_S = 900
NODES = "-l app.kubernetes.io/name=coordinator"
NAMESPACE = re.compile(
    r"(?:(?<=-n )|(?<=namespace )|(?<=\.)|(?<=namespaces: \[))(coordinator|shop)(?=\s|\]|$|\.svc|\{|:2379)"
)
"""Finds the manual's two namespaces in commands and in host names."""
OUTAGE = ("write", "https", "lock", "instance")
"""All that client.py can report as failed."""
ADD_CANARY = """
coordctl --timeout 60 role add canary
coordctl --timeout 60 role grant canary --app canary
coordctl --timeout 60 user add canary --no-password
coordctl --timeout 60 user grant canary canary
coordinator certs user certs canary
"""


def with_image(manifests, image=IMAGE):
    return re.sub(r"(?<=image: )registry\.example/coordinator\S*", image, manifests)


class Administrator:
    """Runs commands in which the manual's namespaces get a suffix. `commands.log` in its folder records them."""

    def __init__(self, kubernetes, folder):
        self.kubernetes, self.folder = kubernetes, folder
        self._suffix = secrets.token_hex(3)
        self.namespace = f"coordinator-{self._suffix}"
        self.written = set()
        """The keys whose writes were acknowledged."""
        shutil.copytree(ROOT / "deploy", folder / "deploy")
        self.use_manifests((ROOT / "deploy/kubernetes.yaml").read_text())

    def use_manifests(self, manifests, image=IMAGE):
        (self.folder / "deploy/kubernetes.yaml").write_text(with_image(manifests, image))

    def _command(self, script):
        script = NAMESPACE.sub(rf"\1-{self._suffix}", script)
        contexts = f"COORDINATOR_CONTEXTS={self.folder}/contexts"
        words = ("env", contexts, "timeout", str(BLOCK_S), "bash", "-c", script)
        return self.kubernetes.command(*words, folder=self.folder)

    def paste(self, script):
        """Runs a script as a reader's shell does, which goes on after an error."""
        with (self.folder / "commands.log").open("a") as log:
            print(time.strftime("--- %X"), script, file=log, flush=True)
            # In a session of its own, a command has no terminal, and does not share its CPU time with all others.
            done = subprocess.run(
                self._command(script),
                input="",
                capture_output=True,
                text=True,
                start_new_session=True,
            )
            print(done.stdout[-1_000:], done.stderr, file=log)
        return done

    def run(self, script):
        """Returns the output of a script in which every command must succeed."""
        done = self.paste(f"set -euo pipefail\n{script}")
        assert not done.returncode, f"{script}\n{done.stdout}\n{done.stderr}"
        return done.stdout

    def kubectl(self, arguments):
        return self.run(f"kubectl -n coordinator {arguments}")

    def coordctl(self, arguments):
        return json.loads(self.run(f"coordctl --timeout 60 -o json {arguments}"))

    def until(self, condition):
        wait_until(condition, WAIT_S, poll_s=5)

    def wait(self, script):
        self.until(lambda: self.paste(f"set -e\n{script}").returncode == 0)

    def members(self):
        return {each["name"]: each for each in self.coordctl("member list")["members"]}

    def ids(self, objects):
        """Returns the unique ids of Kubernetes objects, which differ after an object was deleted and created again."""
        found = json.loads(self.kubectl(f"get {objects} -o json"))["items"]
        return {
            each["metadata"]["uid"] for each in found if "deletionTimestamp" not in each["metadata"]
        }

    def wait_for_voters(self, count):
        """Waits until the cluster consists of this number of ready pods, which are all connected voters."""
        ready = "jsonpath={..containerStatuses[0].ready}{..deletionTimestamp}"
        self.until(lambda: self.kubectl(f"get pods {NODES} -o {ready}").split() == ["true"] * count)

        def voting():
            return [each["voter"] and each["connected"] for each in self.members().values()]

        self.until(lambda: voting() == [True] * count)

    def stored(self):
        return {each["key"] for each in self.coordctl("get /written/ --prefix")["kvs"]}

    @contextmanager
    def _background(self, script):
        """Runs a script that ends when its input is closed. Provides a function that returns its lines so far."""
        file = self.folder / f"background-{secrets.token_hex(3)}.log"
        command = self.kubernetes.command("bash", "-c", script, folder=self.folder)
        with (
            file.open("w") as log,
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log) as process,
        ):
            yield lambda: file.read_text().splitlines()
        assert process.returncode == 0

    @contextmanager
    def client(self, work, *may_fail):
        """Keeps client.py running throughout the block.

        Yields a set that, after the block, contains the keys that the client wrote or the instances that it reached.
        """
        results = set()
        shutil.copy(ROOT / "tests/kubernetes/client.py", self.folder)
        with self._background(f"python client.py {work} {self.namespace}") as lines:

            def wait_for_success():
                seen = len(lines())
                self.until(lambda: any(line.startswith("ok") for line in lines()[seen:]))

            wait_for_success()
            yield results
            wait_for_success()
        failures = [line for line in lines() if line.startswith("failed")]
        assert not [line for line in failures if line.split()[1] not in may_fail]
        results.update(line.split()[1] for line in lines() if line.startswith("ok"))

    @contextmanager
    def holding(self, *may_fail):
        """Checks that an application which uses the Service notices nothing of the block, except for `may_fail`."""
        if not (self.folder / "certs/user-canary.pem").exists():
            self.run(ADD_CANARY)
        with self.client("hold", *may_fail):
            yield

    @contextmanager
    def writing(self, *may_fail):
        """Does the checks of `holding`, and also checks that the block loses no acknowledged write."""
        with self.holding(*may_fail), self.client("write", *may_fail) as keys:
            yield
        self.written |= keys
        stored = self.stored()
        assert not self.written - stored
        # A write that has failed may still have been applied.
        assert "write" in may_fail or stored == self.written
        self.written = stored

    @contextmanager
    def rolling(self):
        """Checks that the block replaces all pods, and that each node ends with the exit code 0."""
        before = self.ids(f"pods {NODES}")
        columns = "ID:.metadata.uid,CODE:.status.containerStatuses[0].state.terminated.exitCode"
        watch = f"kubectl -n {self.namespace} get pods {NODES} --watch -o custom-columns={columns}"
        with self._background(f"{watch} & read; kill $!") as lines:
            self.until(lines)
            yield
        codes = dict(line.split() for line in lines())
        assert {codes[pod] for pod in before} == {"0"}

    def logs(self, pod="coordinator-?"):
        """Returns the logs of all pods whose names match the pattern `pod`, including deleted pods."""
        return "".join(file.read_text() for file in self.folder.glob(f"*_{pod}_*.log"))

    def _keep_logs(self, ended):
        """Copies the logs of all containers into the folder, because the kubelet deletes them with their pods."""
        with ExitStack() as stack:
            files = {}
            while not ended.wait(1):
                with suppress(FileNotFoundError):
                    for path in self.kubernetes.folder.glob(f"log/pods/*-{self._suffix}_*/*/*.log"):
                        if path not in files:
                            files[path] = stack.enter_context(path.open("rb"))
                for path, file in files.items():
                    with (self.folder / f"{path.parts[-3]}.log").open("ab") as copy:
                        copy.write(file.read())

    def play(self, scenario):
        """Runs a scenario, checks the nodes' logs, and deletes the namespaces."""
        ended = threading.Event()
        threading.Thread(target=self._keep_logs, args=[ended], daemon=True).start()
        try:
            scenario(self)
            assert not re.findall(".*Traceback.*", self.logs())
        except Exception as error:
            state = self.paste("kubectl -n coordinator get events,pvc,pods").stdout
            error.add_note(f"{state[-3_000:]}\nThe logs of commands and pods are in {self.folder}.")
            raise
        finally:
            ended.set()
            self.paste(f"kubectl delete --wait=false ns {{coordinator,shop,agent}}-{self._suffix}")
