"""The replicated part of single sign-on: versions, snapshots, and the number of its users."""

from coordinator.state import commands as c
from coordinator.state import snapshot
from coordinator.state.machine import StateMachine
from coordinator.state.model import SYSTEM, VERSION
from coordinator.state.results import Code, Done
from coordinator.state.sign_on import rules
from coordinator.state.sign_on.config import Config, Job, People, mark_name

CONFIG = Config(
    60,
    People("issuer", "client", groups={"ops": ("root",)}),
    {"deploy": Job("issuer", "ci", {"sub": ("a", 1), "protected": True}, ("root",))},
)


def name(number):
    return f"sso~p~{number:012x}"


class Cluster(StateMachine):
    def __init__(self, version=VERSION):
        super().__init__()
        self.now_ms = 1_000
        self.run(c.UseVersion(version))
        self.configured = self.change(c.SetSignOn(CONFIG, "secret"))

    def run(self, command):
        entry = c.encode_bundle([c.encode_proposal(1, 1, command)], self.now_ms)
        return self.apply(entry).outcomes[0].result

    def change(self, change):
        return self.run(c.ChangeAccounts(change, SYSTEM))

    def sign_on(self, number, mark=""):
        revision = rules.configured(self.accounts).revision
        return self.change(c.SignOnUser(name(number), str(number), ("ops",), revision, mark))

    def numbers(self):
        return [int(each.name[-12:], 16) for each in self.accounts.users()]


def test_nothing_changes_before_the_upgrade_and_no_local_user_is_taken_over():
    cluster = Cluster(5)
    assert cluster.configured.code is Code.OLD_VERSION
    assert cluster.change(c.AddUser(name(1), "hash")) == Done()
    cluster.run(c.UseVersion(VERSION))
    cluster.change(c.SetSignOn(CONFIG))
    assert "somebody else" in cluster.sign_on(1).message
    assert cluster.accounts.user(name(1)).roles == ()
    for local in "sso", "sso~ann", "job~nightly~2":
        assert cluster.change(c.AddUser(local)) == Done()


def test_a_login_that_was_verified_under_another_configuration_is_refused():
    cluster = Cluster()
    revision = rules.configured(cluster.accounts).revision
    cluster.change(c.SetSignOn(CONFIG))
    assert cluster.change(c.SignOnUser(name(1), "1", ("ops",), revision)).code is Code.SIGN_ON


def test_a_snapshot_has_it_all():
    cluster, copy = Cluster(), StateMachine()
    cluster.sign_on(1, mark_name(b"id", 2_000))
    copy.restore(snapshot.prepare(cluster.capture().encode()))
    assert copy.digest() == cluster.digest()
    assert [*copy.accounts.sign_on.above("")] == [*cluster.accounts.sign_on.above("")]
    assert rules.configured(copy.accounts).config == CONFIG


def test_users_and_marks_do_not_pile_up(monkeypatch):
    monkeypatch.setattr(rules, "USERS_MAX", 4)
    cluster = Cluster()
    for number in range(4):
        cluster.sign_on(number, mark_name(bytes([number]), 2_000))
    cluster.run(c.SessionOpen(1, 1000, None, (), author=name(0)))
    cluster.run(c.Write(c.Put(b"/a", b""), author=name(1)))
    assert cluster.sign_on(4).code is Code.ACCOUNTS_FULL
    assert cluster.sign_on(3) == Done()
    cluster.now_ms += 61_000
    cluster.sign_on(4)
    assert cluster.numbers() == [0, 1, 4]
    cluster.now_ms += 61_000 + rules.IDLE_MS
    cluster.sign_on(5)
    assert cluster.numbers() == [0, 1, 5]
    for number in 6, 7:
        cluster.sign_on(number)
    assert cluster.numbers() == [0, 5, 6, 7]
    assert len(cluster.accounts.sign_on) == 5 and cluster.accounts.deleted(name(1)) is None


def test_a_new_user_examines_only_some_of_the_others(monkeypatch):
    monkeypatch.setattr(rules, "USERS_MAX", 40)
    monkeypatch.setattr(rules, "EXAMINED_AT_ONCE", 4)
    cluster, examined = Cluster(), []
    for number in range(0, 80, 2):
        cluster.sign_on(number)
        cluster.run(c.Write(c.Put(b"/%d" % number, b""), author=name(number)))
    cluster.now_ms += 61_000
    count = cluster._count_holdings
    monkeypatch.setattr(
        cluster, "_count_holdings", lambda user: examined.append(user) or count(user)
    )
    for number in reversed(range(1, 80, 2)):
        examined.clear()
        assert cluster.sign_on(number) == Done() and len(examined) <= 4
    assert cluster.numbers() == [*range(1, 80, 2)]


def test_nobody_keeps_old_roles_because_the_new_ones_are_too_many(monkeypatch):
    monkeypatch.setattr("coordinator.state.accounts.ROLES_PER_USER_MAX", 1)
    cluster = Cluster()
    cluster.sign_on(1)
    for role in "ab":
        cluster.change(c.AddRole(role))
    people = People("issuer", "client", groups={"ops": ("a", "b")})
    cluster.change(c.SetSignOn(Config(people=people)))
    assert cluster.accounts.user(name(1)).roles == ()
