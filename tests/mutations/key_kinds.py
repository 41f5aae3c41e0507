"""Mutations of how the data tools treat special keys: locks, records and definitions."""

from tests.mutations.mutation import Mutation

GUARDS = "coordinator/subtrees/guards.py"
WRITING = "coordinator/subtrees/writing.py"
KINDS = "tests/unit/subtrees/test_kinds.py"

MUTATIONS = [
    Mutation("no-delete-follows-a-failed-write", WRITING, "self._refuse_deletes()", "pass", KINDS),
    Mutation(
        "mv-takes-no-lock-away",
        GUARDS,
        "not TABLE[kind := store.kind_of(kv)].removed",
        "False",
        KINDS,
    ),
    Mutation("no-lock-returns", GUARDS, "if not (returns and allowed):", "if False:", KINDS),
    Mutation(
        "no-record-of-an-ended-session-returns",
        GUARDS,
        "session, session_of(item.key):",
        "(session,):",
        KINDS,
    ),
    Mutation("a-lock-keeps-its-holder", GUARDS, "if not kept:", "if False:", KINDS),
    Mutation(
        "a-session-stays-closable",
        GUARDS,
        "accounts.rights(session.author).missing(put)",
        "False",
        KINDS,
    ),
    Mutation("only-root-names-an-owner", GUARDS, "if not user.rights.root:", "if False:", KINDS),
    Mutation(
        "a-value-returns-without-its-lock",
        WRITING,
        "if is_lock and",
        "if False and",
        KINDS,
    ),
    Mutation(
        "a-lock-index-never-goes-back",
        WRITING,
        "max(lock_index, item.details.lock_index)",
        "item.details.lock_index",
        KINDS,
    ),
    Mutation(
        "the-znode-of-a-lock-stays", WRITING, "self._store.has_contenders(now.key)", "False", KINDS
    ),
    Mutation(
        "no-copy-joins-the-queue-of-a-lock",
        WRITING,
        "cache(store.is_queue)",
        "lambda parent: False",
        KINDS,
    ),
    Mutation("a-write-for-an-owner-is-checked", WRITING, "author is self._user", "True", KINDS),
    Mutation(
        "a-rehearsal-meets-a-quota-of-no-writes",
        "coordinator/node/writes/admission.py",
        "per_s == 0 or",
        "False or",
        KINDS,
    ),
    Mutation("no-acl-is-guessed", WRITING, "wanted.acl and not writable", "False", KINDS),
    Mutation("a-dry-run-is-rehearsed", WRITING, "await user.rehearse(Write(txn))", "pass", KINDS),
    Mutation(
        "the-text-of-a-policy-is-not-set-back",
        GUARDS,
        "(returns or now)",
        "False",
        KINDS,
    ),
    Mutation(
        "a-live-instance-is-not-moved",
        "client/coordinator_common/subtrees/kinds.py",
        "_OF_INSTANCE.match(key)",
        "False",
        KINDS,
    ),
    Mutation(
        "undo-names-an-acl-that-stays",
        WRITING,
        "self._store.leaves_new_acl(now)",
        "False",
        KINDS,
    ),
]
