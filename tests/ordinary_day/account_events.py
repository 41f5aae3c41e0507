"""A name is given to a new user, and a backup is taken while somebody is logged in."""

from random import Random

from coordinator_client import Tls, aio
from tests.cluster.registrants import SETTLE_S
from tests.ordinary_day.day import Day
from tests.ordinary_day.events import MACHINE, event
from tests.ordinary_day.judge import NEW_PASSWORD
from tests.ordinary_day.production import coordinator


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
