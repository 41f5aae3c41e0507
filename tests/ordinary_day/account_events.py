"""A name passes to a new user, a backup is taken during a login, and a job logs in by its environment."""

import asyncio
import os
import subprocess
import sys
from random import Random

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from coordinator_client import Tls, aio
from tests.cluster.registrants import SETTLE_S
from tests.ordinary_day.day import Day
from tests.ordinary_day.events import MACHINE, event
from tests.ordinary_day.judge import NEW_PASSWORD
from tests.ordinary_day.production import coordinator
from tests.support.company import Issued

JOB = """
import os, sys
from coordinator_client import Tls, connect
timeout_s, endpoints = float(sys.argv[1]), os.environ["COORDINATOR_ENDPOINTS"]
for given in {}, {"endpoints": endpoints, "tls": Tls.from_environment()}:
    with connect(**given, timeout_s=timeout_s) as client:
        print(client.auth_status().user)
# A port on this machine needs no TLS.
connect(sys.argv[2]).close()
"""


@event(MACHINE)
async def a_name_passes_to_a_new_user(day: Day, random: Random) -> None:
    """The new user's certificate works at once, and neither a backup nor its own new password logs it out."""
    production, root = day.production, day.production.clients["root"]
    name, admin = f"intern-{random.getrandbits(32)}", production.setup / "admin"
    await root.add_user(name)
    await root.delete_user(name)
    await root.add_user(name, "secret")
    await coordinator("certs", "user", admin, name)
    own = Tls(
        str(production.bundle), *(str(admin / f"user-{name}.{end}") for end in ("pem", "key"))
    )
    token = (await root.issue_token(name, "secret")).token
    await root.save_snapshot(production.folder / f"{name}.snapshot")
    for tls, sent in (own, None), (production.tls["shop"], token):
        async with aio.connect(
            production.endpoints, tls=tls, token=sent, timeout_s=SETTLE_S
        ) as client:
            user = (await client.auth_status()).user
        day.judge.require(user == name, f"{name} was taken for {user!r}")
    async with aio.connect(
        production.endpoints, tls=own, user=name, password="secret", timeout_s=SETTLE_S
    ) as client:
        await root.grant_role(name, "root")
        with day.judge.during(NEW_PASSWORD):
            await client.change_password(name, "another")
            user = (await client.auth_status()).user
        day.judge.require(user == name, "a new password logged out")
    await root.delete_user(name)
    for file in admin.glob(f"user-{name}.*"):
        file.unlink()


@event(MACHINE)
async def a_job_has_its_login_in_the_environment(day: Day, random: Random) -> None:
    """Its CA file revokes a former node, and another authority's certificate with the serial number of a node."""
    production, own, other = day.production, Issued("Own CA"), Issued("Other CA")
    authority = (production.setup / "admin/ca.pem").read_bytes()
    own.name = x509.load_pem_x509_certificate(authority).subject
    own.key = load_pem_private_key((production.setup / "admin/ca.key").read_bytes(), None)
    lists = [own.revokes(Issued("n4", own))]
    for file in production.setup.glob("n?/node-n?.pem"):
        serial = x509.load_pem_x509_certificate(file.read_bytes()).serial_number
        lists.append(other.revokes(Issued("stranger", other, serial=serial)))
    (trusted := production.folder / "revoking.pem").write_bytes(
        authority + other.pem + b"".join(lists)
    )
    name = f"job-{random.getrandbits(32)}"
    variables = {
        # In capitals, the name counts as that of another machine.
        "ENDPOINTS": ",".join(production.endpoints).upper(),
        "CACERT": str(trusted),
        "CERT": production.tls["bank"].cert_file,
        "KEY": production.tls["bank"].key_file,
        "USER": name,
        "PASSWORD": "secret",
    }
    env = os.environ | {f"COORDINATOR_{key}": value for key, value in variables.items()}
    command = sys.executable, "-c", JOB, str(SETTLE_S), production.nodes[0].gateways["http"]
    await day.clients["root"].add_user(name, "secret")
    users = await asyncio.to_thread(subprocess.check_output, command, env=env, text=True)
    day.judge.require(users.split() == [name] * 2, "a job is not logged in", users)
    await day.clients["root"].delete_user(name)
