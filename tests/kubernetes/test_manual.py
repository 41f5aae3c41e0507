"""The code blocks of the manual under a real kubelet. The scenarios mostly wait, so several run at the same time."""

import json
import re
import shlex
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from scripts.environment import ROOT
from tests.containers.chart import EVERYTHING
from tests.containers.engine import output
from tests.faults.releases import V0_8_0
from tests.kubernetes.administrator import NODES, OUTAGE, Administrator, with_image
from tests.parts import history
from tests.support.doc_blocks import find_examples, read_blocks, script_of
from tests.support.manual_blocks import BLOCKS

pytestmark = [pytest.mark.full, pytest.mark.timeout(2400)]

MANUAL = ROOT / "docs/operate/kubernetes.md"
GUIDE = ROOT / "docs/guides/deploy-a-service.md"
(
    INSTALL,
    APPLY,
    FETCH_FILES,
    CONNECT,
    USERS,
    ADD_APPLICATION,
    INSTALL_EXAMPLE,
    INGRESS,
    UPGRADE,
    REPAIR,
    ENLARGE,
    RENEW,
    REPLACE,
    MOVE,
    GROW,
    SHRINK,
    FETCH_BACKUP,
    PAUSE,
    RESTORE,
    RESUME,
    COMPARE,
    SALVAGE,
    UNINSTALL,
    DELETE_DATA,
    INSTALL_PLAIN,
    UPGRADE_PLAIN,
    PAUSE_AND_RESUME_PLAIN,
) = (
    script_of([block]) if block.language == "yaml" else block.text for block in read_blocks(MANUAL)
)
(APPLICATION,) = (
    example for example in find_examples(read_blocks(GUIDE)) if "kubernetes" in example[0].words
)
"""The blocks of the guide that deploy an application on Kubernetes."""
CHANGE = "helm upgrade coordinator deploy/helm/coordinator -n coordinator --reset-then-reuse-values --wait"
RESTRICT = """
kubectl create namespace coordinator
kubectl label namespace coordinator pod-security.kubernetes.io/{enforce,warn}=restricted
"""
CERTIFICATES = "get secrets coordinator-admin coordinator-certificates -o jsonpath={..data}"
JOB_LOG = f"logs {NODES}-prepare"
PODS = [f"coordinator-{n}" for n in range(3)]
FALSE_WARNING = ".*does not listen at its stored address.*"
AT_ONCE = 6
LOADING = threading.Lock()
"""Several scenarios need the image of the last release, and only the first one builds it."""


def with_values(block, *values):
    return block.replace("--wait", " --set ".join(("--wait", *values)))


def install(admin, *values):
    printed = admin.run(with_values(INSTALL, *values))
    admin.run(FETCH_FILES)
    admin.wait(CONNECT)
    return printed


def check_security(admin):
    assert "authentication is on" in admin.kubectl(
        f"exec {PODS[0]} -- sh -c '! coordctl put /a 1' 2>&1"
    )
    secret = admin.kubectl("describe secret coordinator-certificates")
    assert "ca.pem" in secret and "ca.key" not in secret and "root" not in secret


def check_names(admin):
    """Connects from a pod to each name that people type, which the certificate must then have."""
    hosts = f"{{coordinator,{{,{PODS[1]}.}}coordinator-nodes}}{{,.$NAMESPACE{{,.svc,.svc.cluster.local}}}}"
    script = (
        f"for host in {hosts}; do coordctl --timeout 60 --endpoints $host:2379 member list; done"
    )
    admin.kubectl(f"exec {PODS[0]} -- bash -ec '{script}'")
    header, *rows = admin.kubectl(f"exec {PODS[0]} -- coordctl --timeout 60 status").splitlines()
    assert all(row[header.index("ROLE") :].startswith(("leader", "follower")) for row in rows[:3])


def check_health(admin):
    def findings():
        return {each["check"] for each in admin.coordctl("doctor || true")["findings"]}

    # A busy machine may have other findings, such as a slow disk.
    admin.until(lambda: not findings() & {"addresses", "backups", "certificates"})
    budget = "get pdb coordinator -o jsonpath={.status.disruptionsAllowed}"
    admin.until(lambda: admin.kubectl(budget) == "1")
    assert not re.search("Liveness probe failed: HTTP|failed liveness", admin.kubectl("get events"))


def renew(admin):
    admin.run(RENEW)
    admin.until(
        lambda: all("changed certificate files are in use" in admin.logs(pod) for pod in PODS)
    )


def replace(admin):
    before = admin.members()
    admin.kubectl(f"delete --wait=false pvc/data-{PODS[1]} pod/{PODS[1]}")
    admin.until(lambda: "this node must stop" in admin.logs(PODS[1]))
    admin.run(REPLACE)
    assert new_members(admin, before) == {PODS[1]}


def new_members(admin, before):
    admin.wait_for_voters(3)
    return {name for name, each in admin.members().items() if each["id"] != before[name]["id"]}


def installation_and_upgrade(admin):
    admin.run(RESTRICT)
    printed = install(admin)
    assert "leader" in printed and "get secret coordinator-admin" in printed
    certificates = admin.kubectl(CERTIFICATES)
    with admin.writing():
        check_security(admin)
        check_names(admin)
        with admin.rolling():
            admin.run(UPGRADE)
        assert "HISTORY_REVISIONS_MAX=200000" in admin.kubectl(f"exec {PODS[0]} -- env")
        (leader,) = (name for name, each in admin.members().items() if each["leader"])
        admin.kubectl(f"delete pod {leader} --wait=false")
        admin.wait_for_voters(3)
        check_health(admin)
    assert not re.findall(FALSE_WARNING, admin.logs())
    with admin.writing(*OUTAGE):
        admin.run(UNINSTALL)
        admin.run(INSTALL)
    assert admin.kubectl(CERTIFICATES) == certificates
    admin.run(UNINSTALL + DELETE_DATA)
    assert not admin.ids("pvc,secrets")


def renewal_and_replacement(admin):
    install(admin)
    with admin.writing():
        renew(admin)
        replace(admin)
        # The first two blocks are refused by a healthy cluster, and the others lack the administrator's context.
        objects = admin.ids("pods,pvc,secrets")
        lacking = "export COORDINATOR_CONTEXT=missing\n"
        for block in (REPLACE, DELETE_DATA, lacking + MOVE, lacking + SHRINK):
            assert admin.paste(block).returncode
            assert admin.ids("pods,pvc,secrets") == objects
    # A removed member stops while the Service still has its pod.
    with admin.writing("https"):
        before = admin.members()
        admin.run(MOVE)
        assert new_members(admin, before) == {PODS[2]}
        check_health(admin)


def growing_and_shrinking(admin):
    def check_refusal(command, count):
        pods = admin.ids(f"pods {NODES}")
        assert admin.paste(command).returncode
        assert f"replicaCount={count} is refused" in admin.kubectl(JOB_LOG)
        assert admin.ids(f"pods {NODES}") == pods

    install(admin)
    with admin.writing():
        check_refusal(f"{CHANGE} --set replicaCount=5", 5)
        admin.run(GROW)
        admin.wait_for_voters(5)
        check_refusal(f"{CHANGE} --set replicaCount=3", 3)
        rollback = "helm -n coordinator rollback coordinator --wait"
        check_refusal(f"{rollback} 1", 3)
        admin.run(f"{rollback} 3")
    # A removed member stops while the Service still has its pod.
    with admin.writing("https"):
        admin.run(SHRINK)
        admin.wait_for_voters(3)
        assert len(admin.ids("pvc")) == 6


def restore_and_recovery(admin):
    install(admin)
    with admin.writing():
        admin.wait(f"{FETCH_BACKUP}\ncoordinator inspect backup.snapshot")
    admin.run("coordctl snapshot save later.snapshot; mv later.snapshot backup.snapshot")
    admin.coordctl("put /written/after-the-backup ''")
    admin.run(PAUSE)
    admin.run(RESTORE + RESUME)
    assert admin.stored() == admin.written

    # No backup has these writes, so they must come from the journals.
    with admin.writing(*OUTAGE):
        admin.run(PAUSE)
        # The pods may still have backups from before the restore, which the plan leaves out.
        paths = re.findall(r"^copy +(\S+):", admin.run(COMPARE), re.M)
        admin.run(SALVAGE.replace("copies/*/*", shlex.join(paths)))
        admin.run(RESTORE + RESUME)


def plain_manifests(admin):
    admin.run("sed -i s/ScheduleAnyway/DoNotSchedule/ deploy/kubernetes.yaml")
    admin.run(INSTALL_PLAIN)
    assert "ScheduleAnyway" not in admin.kubectl("get pods -o yaml")
    admin.wait(CONNECT)
    with admin.writing():
        check_security(admin)
        check_names(admin)
        replace(admin)
        # Before 1.34, Kubernetes ignores this field, so the pods themselves must pace the update.
        admin.kubectl("patch statefulset coordinator -p 'spec: {minReadySeconds: 0}'")
        with admin.rolling():
            admin.kubectl("rollout restart statefulset coordinator")
            admin.kubectl("rollout status statefulset coordinator")
        check_health(admin)
    admin.run("coordctl snapshot save backup.snapshot")
    admin.coordctl("put /written/after-the-backup ''")
    refused = admin.paste(RESTORE)
    assert refused.returncode and "is not paused" in refused.stderr
    pause, resume = PAUSE_AND_RESUME_PLAIN.splitlines()
    admin.run(re.sub("helm .*=true", pause, PAUSE))
    admin.run(RESTORE + re.sub("helm .*=false", resume, RESUME))
    assert admin.stored() == admin.written


def dry_run_at_the_level_restricted(admin):
    admin.run(RESTRICT)
    apply = (
        "kubectl -n coordinator apply --dry-run=server --validate=strict --warnings-as-errors -f"
    )
    weaker = "sed 's/runAsNonRoot: true/runAsNonRoot: false/' deploy/kubernetes.yaml"
    # The admission controller learns of the labels a little later.
    admin.until(lambda: "PodSecurity" in admin.paste(f"{weaker} | {apply} -").stderr)
    done = admin.paste(f"{apply} deploy/kubernetes.yaml")
    assert (done.returncode, done.stderr) == (0, "") and done.stdout.count("created") == 5

    # These four parts need custom resources, or a privileged namespace.
    others = EVERYTHING.keys() - {"agent", "podMonitor", "prometheusRule", "tls"}
    (admin.folder / "values").write_text(json.dumps({name: EVERYTHING[name] for name in others}))
    render = "helm template deploy/helm/coordinator -n coordinator -f values --set image.repository=image"
    admin.run(f"{render} | {apply} -")


def existing_secret_and_rollback(admin):
    admin.run(INSTALL_PLAIN.partition("kubectl -n coordinator apply")[0])
    # The release itself brings the Secret, as a parent chart would.
    secret = json.loads(admin.kubectl("get secret coordinator-certificates -o json"))
    own = {"extraObjects": [secret | {"metadata": {"name": "mine"}}]}
    (admin.folder / "values").write_text(json.dumps(own | {"tls": {"existingSecret": "mine"}}))
    admin.run(INSTALL.replace("--wait", "--wait -f values"))
    admin.wait(CONNECT)
    with admin.writing():
        # The update stops at the first pod, whose node refuses this setting.
        broken = "extraEnv[0].name=COORDINATOR_LOG_LEVEL,extraEnv[0].value=wrong"
        admin.run(f"{CHANGE.removesuffix('--wait')} --set '{broken}'")
        admin.until(lambda: "wrong" in admin.logs(PODS[2]))
        admin.run("helm -n coordinator rollback coordinator")
        admin.wait_for_voters(3)


def check_out(admin, commit):
    """Returns a folder with the source of a commit, and the name of its image."""
    if not history.git("cat-file", "-t", commit):
        pytest.skip("the history of this repository is not available")
    old, image = admin.folder / "old", f"registry.example/coordinator:at-{commit}"
    output(["git", "archive", "--prefix=old/", f"--output={old}.tar", commit], cwd=ROOT)
    admin.run("tar -xf old.tar")
    with LOADING:
        admin.kubernetes.load_image(old, image)
    return old, image


def chart_of_0_8_0(admin):
    _, image = check_out(admin, V0_8_0)
    tag = image.partition(":")[2]
    admin.run(f"sed -i '/^appVersion/s/ .*/ {tag}/' old/deploy/helm/coordinator/Chart.yaml")
    values = ("storage.data.storageClass=local", "commonLabels.team=a")
    admin.run(with_values(INSTALL, *values).replace("deploy/", "old/deploy/") + FETCH_FILES)
    admin.wait(CONNECT)
    kept = admin.kubectl(CERTIFICATES), admin.ids("pvc,statefulsets")
    with admin.writing(), admin.rolling():
        admin.run(f"{CHANGE} --timeout 15m")
    assert image not in admin.kubectl("get pods -o jsonpath={..spec..image}")
    with admin.writing(), admin.rolling():
        admin.run(UPGRADE)
    assert (admin.kubectl(CERTIFICATES), admin.ids("pvc,statefulsets")) == kept
    with admin.writing():
        pods = admin.ids(f"pods {NODES}")
        assert "Forbidden" in admin.paste(f"{CHANGE} --set storage.data.size=20Gi").stderr
        admin.run(ENLARGE)
        sizes = admin.kubectl("get pvc,statefulsets -o jsonpath={..requests.storage}")
        assert sorted(sizes.split()) == ["10Gi"] * 4 + ["20Gi"] * 4
        assert admin.ids(f"pods {NODES}") == pods


def manifests_from_git(admin):
    render = "helm template coordinator deploy/helm/coordinator -n coordinator --set users.shop.grants={--app=shop}"
    render += " --set image.repository=registry.example/coordinator"

    def sync(paused):
        admin.run(f"{render} --set paused={paused} | kubectl apply -f -")
        admin.kubectl("rollout status statefulset coordinator")
        admin.kubectl("rollout status deployment coordinator-users")
        admin.kubectl("wait --for=condition=Complete jobs --all --timeout=3m")

    admin.run(RESTRICT)
    sync("false")
    admin.run(f"{render} | kubectl diff -f -\n{FETCH_FILES}")
    admin.wait(CONNECT)
    # The holder of a lock gives it up if the restart takes longer than its TTL.
    with admin.writing("https", "lock"):
        stop = "kubectl -n coordinator exec coordinator-$n -- sh -c 'kill 1'"
        admin.run(f"for n in 0 1 2; do {stop} & done; wait")
        restarts = f"get pods {NODES} -o jsonpath={{..restartCount}}"
        admin.until(lambda: admin.kubectl(restarts) == "1 1 1")
        admin.wait_for_voters(3)
    with admin.writing("https", "lock", "write"):
        admin.kubectl(f"delete pods {NODES} --wait=false")
        admin.wait_for_voters(3)
    admin.run("coordctl snapshot save backup.snapshot")
    admin.coordctl("put /written/after-the-backup ''")
    sync("true")
    sync("true")
    admin.run(RESTORE)
    sync("false")
    assert admin.stored() == admin.written
    admin.run(APPLY)
    assert "chart:shop" not in admin.coordctl("role list")["roles"]


def update_while_a_pod_is_down(admin):
    install(admin)
    with admin.writing("https"):
        admin.kubectl(f"set image pod/{PODS[0]} coordinator=registry.example/pause:1")
        admin.kubectl(f"wait --for=condition=Ready=false pod/{PODS[0]} --timeout=3m")
    with admin.writing():
        pods = admin.ids(f"pods {NODES}")
        assert "would restart the majority" in admin.paste(UPGRADE).stderr
        admin.run(f"{CHANGE.removesuffix('--wait')} --set service.annotations.restarts=nothing")
        assert admin.ids(f"pods {NODES}") == pods
        admin.run(REPAIR)
        assert (
            admin.kubectl(f"get pods {NODES} -o jsonpath={{..spec..limits.memory}}")
            == "3Gi 3Gi 3Gi"
        )


def one_values_file(admin):
    admin.run("sed -i 's/namespaces: .*/namespaces: [shop]/' deploy/helm/example-values.yaml")
    assert " passing" in admin.run(INSTALL_EXAMPLE)
    assert admin.run("kubectl -n shop get pods -o jsonpath={..restartCount}") == "0"
    inside = "kubectl -n shop exec deployment/shop -- coordctl --timeout 60"
    # The Secret is filled again after Helm has emptied it, and the rights return after the node has lost its data.
    admin.run(f"{CHANGE} --force-replace --server-side=false")
    admin.wait(
        "kubectl -n shop get secret coordinator-user-shop -o jsonpath={.data} | grep tls.key"
    )
    admin.run(f"{inside} put /shop/lost 1")
    admin.kubectl(f"delete --wait=false pvc/data-{PODS[0]} pod/{PODS[0]}")
    admin.wait(f"{inside} get /shop/ --prefix 2>&1 | grep 'no key starts'")
    # For up to 30 s, Kubernetes' DNS still has the address of the former pod, which `status` reports as a fault.
    address = admin.kubectl(f"get pod {PODS[0]} -o jsonpath={{.status.podIP}}")
    admin.wait(f"getent hosts {PODS[0]}.coordinator-nodes.coordinator.svc | grep -wF {address}")
    admin.run(f"{inside} put /shop/kept 1\n{FETCH_FILES}{CONNECT}")
    assert "permission denied" in admin.paste(f"{inside} put /other 1").stderr
    with admin.writing():
        admin.run(GROW.replace("3 4", "1 2").replace("=5", "=3"))
        admin.wait_for_voters(3)
        admin.run(f"{CHANGE} --set users.shop=null,extraObjects=null")
    assert admin.coordctl("user get shop")["roles"] == []
    assert admin.coordctl("get /shop/ --prefix")["kvs"]


def ingress_and_optional_certificates(admin):
    install(admin, "replicaCount=1")
    admin.run(
        "echo secret-of-ann | coordctl user add ann --password-file -; coordctl user grant ann root"
    )

    def status(options, path="api/v1/services/canary"):
        curl = "curl -s -o /dev/null -w '%{http_code}' --cacert certs/ca.pem -H 'Host: dashboard.example'"
        return admin.paste(
            f"{curl} {options} https://coordinator.coordinator.svc:2379/{path}"
        ).stdout

    login, controller = "-u ann:secret-of-ann", "--cert ingress/tls.crt --key ingress/tls.key"
    with admin.writing():
        admin.run(INGRESS + FETCH_FILES.replace("-admin", "-ingress").replace("certs", "ingress"))
        assert status(f"-L {controller}", "") == status(f"{controller} {login}") == "200"
        assert status(controller, "api/v1/users") == "403" and status(login) == "000"
    with admin.writing("https", "lock"):
        admin.run(f"{CHANGE} --set settings.tls_client_cert_optional=true")
    assert [status(each) for each in (login, "", "-u ann:wrong")] == ["200", "401", "401"]
    check_security(admin)


def manifests_of_0_8_0(admin):
    old, image = check_out(admin, V0_8_0)
    admin.use_manifests((old / "deploy/kubernetes.yaml").read_text(), image)
    admin.run(INSTALL_PLAIN)
    admin.wait(CONNECT)
    admin.use_manifests((ROOT / "deploy/kubernetes.yaml").read_text())
    with admin.writing():
        with admin.rolling():
            admin.run(UPGRADE_PLAIN)
        assert image not in admin.kubectl("get pods -o jsonpath={..spec..image}")
        assert "leader" in admin.kubectl(f"exec {PODS[0]} -- coordctl status")
        renew(admin)
        check_health(admin)


def application(admin):
    program, deployment, start, roll, patch, switch = (
        with_image(script_of([block])) for block in APPLICATION
    )

    def update(block):
        admin.run(block)
        admin.wait("test $(kubectl -n shop get pods -o name | wc -l) = 2")

    install(admin)
    assert admin.run(USERS + ADD_APPLICATION + program + deployment + start).count(" passing") == 2
    # A pod is ready only while its instance is healthy.
    pod = admin.coordctl("services shop")["instances"][0]["id"]
    for option, ready in (("", False), ("--off", True)):
        admin.coordctl(f"maintenance shop {pod} {option}")
        admin.run(f"kubectl -n shop wait --for=condition=Ready={ready} pod/{pod} --timeout=2m")
    with admin.holding(), admin.client("call") as instances:
        for block in (roll, patch + switch, roll):
            update(block)
    assert len(instances) == 8


def agent_and_gateways(admin):
    install(admin, "gateways.consul.enabled=true", "gateways.dns.enabled=true")
    namespace = admin.namespace.replace("coordinator", "agent")
    admin.run("""
        coordctl role add agent
        coordctl role grant agent --machine node
        coordctl user add agent --no-password
        coordctl user grant agent agent
        coordinator certs user certs agent
        install -D -o 10001 certs/ca.pem /etc/coordinator/agent/ca.pem
        for kind in pem key; do install -m 600 -o 10001 certs/user-agent.$kind /etc/coordinator/agent/agent.$kind; done
    """)
    with admin.holding():
        admin.run(f"{CHANGE} --set agent.enabled=true,agent.namespace={namespace}")
        admin.run(f"kubectl -n {namespace} rollout status daemonset coordinator-agent --timeout=5m")
    tls = "--cacert certs/ca.pem --cert certs/user-root.pem --key certs/user-root.key"
    health = admin.run(
        f"curl -fsS {tls} https://coordinator.coordinator.svc:8500/v1/health/node/node"
    )
    assert "serfHealth" in health and "passing" in health
    for protocol in ("+tcp", "+notcp"):
        query = f"dig {protocol} -p 8600 @coordinator-dns.coordinator.svc shop.service.consul"
        assert "Got answer" in admin.run(query)


def smallest_memory_limit_of_the_chart(admin):
    """Writes values until the cluster refuses one, and checks that this has killed no node."""
    program = """
import itertools, os
from coordinator_client import LimitExceeded, connect
with connect(timeout_s=60) as client:
    try:
        for number in itertools.count():
            client.put(f"/large/{number}", os.urandom(250_000))
    except LimitExceeded:
        print(number)
"""
    install(admin, "resources.limits.memory=512Mi")
    with admin.holding():
        count = int(admin.run(f"python -c {shlex.quote(program)}"))
        assert (
            count
            and admin.run("coordctl get /large/ --prefix --keys-only").count("/large/") == count
        )
        admin.run("coordctl --timeout 60 snapshot save full.snapshot")
        # The application changes its registration at the end, which needs space.
        admin.run("coordctl --timeout 60 del /large/ --prefix")
        admin.wait("coordctl put /small 1")
    admin.wait_for_voters(3)
    assert admin.kubectl(f"get pods {NODES} -o jsonpath={{..restartCount}}") == "0 0 0"


def memory_limit_below_the_quota(admin):
    admin.run("sed -i 's/memory: 2Gi/memory: 256Mi/' deploy/kubernetes.yaml")
    admin.run(INSTALL_PLAIN)
    admin.wait(CONNECT)
    with admin.holding():
        assert "memory" in {each["check"] for each in admin.coordctl("doctor || true")["findings"]}
    assert all("may use only 256" in admin.logs(pod) for pod in PODS)


SCENARIOS = (
    chart_of_0_8_0,
    growing_and_shrinking,
    manifests_from_git,
    update_while_a_pod_is_down,
    restore_and_recovery,
    installation_and_upgrade,
    manifests_of_0_8_0,
    renewal_and_replacement,
    plain_manifests,
    application,
    one_values_file,
    ingress_and_optional_certificates,
    existing_secret_and_rollback,
    agent_and_gateways,
    smallest_memory_limit_of_the_chart,
    memory_limit_below_the_quota,
    dry_run_at_the_level_restricted,
)
"""The scenarios, with the longest first."""


@pytest.fixture(scope="module")
def outcomes(kubernetes, request, tmp_path_factory):
    """Starts the scenarios of all selected tests, and provides a future for each."""
    pool, futures = ThreadPoolExecutor(AT_ONCE), {}
    for item in request.session.items:
        if item.function is test_scenario:
            scenario = item.callspec.params["scenario"]
            admin = Administrator(kubernetes, tmp_path_factory.mktemp(scenario.__name__))
            futures[scenario] = pool.submit(admin.play, scenario)
    yield futures
    pool.shutdown(wait=False, cancel_futures=True)


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_scenario(scenario, outcomes):
    outcomes[scenario].result()


def test_no_page_with_blocks_for_kubernetes_is_left_out():
    assert {block.page for block in BLOCKS if "kubernetes" in block.words} == {MANUAL, GUIDE}
