"""Mutations: logouts, logins that have expired, and the tokens that programs are given."""

from tests.mutations.mutation import Mutation

LOGOUTS = "tests/unit/access/test_logouts.py"
STREAMS = "tests/unit/access/test_user_streams.py"


def of_access(name: str, module: str, old: str, new: str, test: str = LOGOUTS) -> Mutation:
    """A mutation of `coordinator/access/<module>.py`."""
    return Mutation(name, f"coordinator/access/{module}.py", old, new, test)


MUTATIONS = [
    of_access(
        "a-logout-holds-past-expiry",
        "tokens",
        "if self._logged_out(claims)",
        "if not tolerated and self._logged_out(claims)",
    ),
    of_access("a-logout-ends-one-login", "tokens", "secrets.token_bytes(8)", "bytes(8)"),
    of_access("logouts-are-bounded", "logouts", "[-LOGINS_MAX:]", ""),
    of_access("dropped-logouts-still-hold", "logouts", "return is_older or ", "return "),
    of_access(
        "logouts-belong-to-a-user", "logouts", "(self.user.encode(), self.epoch)", '(b"", 0)'
    ),
    of_access("deleted-logouts-return", "logouts", "self._check_soon(kv.key)", "pass"),
    of_access("a-logout-is-stored-when-confirmed", "logouts", " and result.succeeded", ""),
    of_access("a-logout-ends-waiting-reads", "user_node", " != logouts:", " == 0:"),
    of_access("a-logout-ends-streams", "logouts", "self.on_change(users)", "pass", STREAMS),
    of_access(
        "only-etcd-logins-pass-expiry",
        "tokens",
        " and claims.kind == Kind.ETCD",
        "",
        STREAMS,
    ),
    of_access(
        "only-etcd-streams-pass-expiry",
        "user_services",
        "if method.outlives_login",
        "if True",
        STREAMS,
    ),
    of_access(
        "no-new-watch-may-pass-expiry",
        "user_services",
        "method.opens_after_expiry",
        "True",
        STREAMS,
    ),
    Mutation(
        "a-full-cluster-takes-logouts",
        "coordinator/state/describing.py",
        "only.key.startswith(LOGOUTS)",
        "False",
        LOGOUTS,
    ),
    Mutation(
        "clients-get-no-room-of-logouts",
        "coordinator/state/describing.py",
        "author == model.SYSTEM and only",
        "only",
        LOGOUTS,
    ),
    Mutation(
        "a-given-token-is-never-dropped",
        "client/coordinator_client/_async/core/login.py",
        "if self._credentials.token_given:",
        "if False:",
        "tests/unit/client/core/test_login.py",
    ),
]
