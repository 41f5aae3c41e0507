"""The replicated state machine: the same entries in the same order give the same state, on every member.

It uses no clock, no randomness and no I/O. `apply` never raises, whatever the bytes.

Some terms recur in this file. A *numbered write* has a request id in a session, which stores the write's result so that
a retry is not applied again. *History* is the changes of keys since the last compaction, with one *batch* for each
revision. The *archive* keeps old versions of configuration documents and flags beyond compaction. An *author* is the
user who made a change, and a *stamp* is the author and time of a change. A *parent* is a key's prefix up to its last
slash. A *capture* reads the state in order to write a snapshot, and a *scrub* reads it in order to check memory for
damage.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence

import msgspec

from coordinator.state import (
    commands,
    counters,
    cut_reads,
    decisions,
    former_rights,
    former_sessions,
    lock_wait,
    revision_jump,
    schemas,
    snapshot,
    supplement,
    user_deletion,
)
from coordinator.state.accounts import DENIED, Accounts
from coordinator.state.archive import ROOTS, Archive, Gap, Scope
from coordinator.state.authorisation import Authorisation
from coordinator.state.commands import (
    ChangeAccounts,
    Command,
    Compact,
    ConsulSessionOpen,
    DeleteUser,
    DigestCheck,
    EntryTxn,
    FreeCounters,
    LeaderElected,
    MountZnodes,
    Op,
    Put,
    Range,
    RemoveZnodes,
    RequestId,
    RestoringTxn,
    ResumeZnodes,
    Selector,
    SessionClose,
    SessionExpire,
    SessionOpen,
    SetAlarm,
    TrimArchive,
    Txn,
    UseVersion,
    Write,
    WriteZnodes,
    unhandled,
)
from coordinator.state.consul import sessions as consul_sessions
from coordinator.state.consul.entries import EntryTransaction
from coordinator.state.cut_reads import WholeReads
from coordinator.state.describing import describe
from coordinator.state.description import Description
from coordinator.state.digest import DigestParts
from coordinator.state.ended_ttls import EndedTtls
from coordinator.state.frozen_state import FrozenState
from coordinator.state.holdings import Holdings
from coordinator.state.keyspace import Keyspace, parent_of
from coordinator.state.model import (
    ARCHIVE_VERSION,
    DECISIONS_VERSION,
    DELETED_USERS_VERSION,
    DELETION_STEPS_VERSION,
    DETAILS_VERSION,
    FORMER_RIGHTS_VERSION,
    IDENTITY_VERSION,
    NEW_SECRET_VERSION,
    NONCES_VERSION,
    RESTORED_LONG,
    SIGN_ON_VERSION,
    SYSTEM,
    VERSION,
    Batch,
    Cause,
    EndedTtl,
    Head,
    KeyValue,
    RaisedAlarm,
    Session,
    Stamp,
    with_set_back,
)
from coordinator.state.past import Change, Past, is_archived
from coordinator.state.replaced_states import ReplacedStates
from coordinator.state.restoring import RestoringTransaction
from coordinator.state.results import (
    Applied,
    Code,
    Done,
    Failure,
    KeySize,
    Outcome,
    RangeResult,
    Result,
    SessionResult,
    TxnResult,
)
from coordinator.state.scrub import Scrub
from coordinator.state.session_end import Transfers, plan_session_end, transfers_by_session
from coordinator.state.sessions import USER_RESULTS_VERSION, Sessions
from coordinator.state.sign_on import rules as sign_on
from coordinator.state.sizes import sizes_of
from coordinator.state.snapshot import Capture, Prepared
from coordinator.state.stamp_time import StampTime
from coordinator.state.transaction import (
    UNDECODABLE,
    Transaction,
    nests_too_deep,
    put_with_compare,
    run_put_with_compare,
    run_single_put,
)
from coordinator.state.view import bounds, prefix_end, read_range
from coordinator.state.znodes import operations, order
from coordinator.state.znodes.paths import check_prefix
from coordinator.state.znodes.reads import Znodes
from coordinator_common.lock_keys import Interface

_SPECIAL = (*ROOTS, schemas.SCHEMAS, decisions.ROOT)
"""The prefixes of keys that are archived, that may have a schema (`schemas.py`), or that a decision may apply to."""


class StateMachine:
    """Keys, sessions and the results of numbered writes. Not thread-safe."""

    def __init__(self) -> None:
        self._keyspace = Keyspace()
        self._sessions = Sessions()
        self._ended_ttls = EndedTtls()
        self._replaced = ReplacedStates()
        self._cluster_id = 0
        self._leader_term = 0
        self._version = 1
        self.time = StampTime()
        """The time with which changes are stamped. Only applying an entry may change it."""
        self.change_count = 0
        """A counter that increases with each applied entry and each `restore`.

        Data derived from the state stays valid while this number is unchanged.
        """
        self._stamp: Stamp | None = None
        self.alarms: tuple[RaisedAlarm, ...] = ()
        """The alarms that operators have raised. Only commands may change them."""
        self._applied = Applied([], [], [], [])
        self.accounts = Accounts()
        """The users and roles. Only commands may change them."""
        self.archive = Archive()
        """Earlier versions of documents and flags. Only commands may change the archive."""
        self._authorisation = Authorisation(self.accounts, self._sessions, self._keyspace)
        self.znodes = Znodes(self._keyspace)
        self.before_znode_write: dict[tuple[int, int], Callable[[], None]] = {}
        """Callbacks that read the state just before a ZooKeeper write is applied.

        The dict is indexed by the write's session and sequence number. A callback must not raise.
        """

    # --- numbers and sizes ------------------------------------------------------------------------

    @property
    def revision(self) -> int:
        """The revision of the last change; 1 for the empty store."""
        return self._keyspace.revision

    @property
    def compacted_revision(self) -> int:
        """The revision up to which history was dropped; 0 if history was never compacted."""
        return self._keyspace.compacted_revision

    @property
    def cluster_id(self) -> int:
        """The id of the cluster, which the first LeaderElected sets; 0 until then."""
        return max(self._cluster_id, 0)

    @property
    def restored_revision(self) -> int:
        """The revision at which this cluster began after a restore from a backup; 0 if it was not restored.

        That revision is recorded in the archive. If the cluster began without an archive, the compacted revision is
        returned instead, which may be later.

        A client whose last seen revision is lower may have seen changes of the old cluster that this cluster lacks.
        """
        ends = [gap.end_revision for gap in self.archive.gaps_within(Scope.RESTORE)]
        if not ends and self.compacted_revision >= revision_jump.RESTORED_REVISION_MIN:
            return self.compacted_revision  # The cluster began without an archive.
        return max(ends, default=0)

    @property
    def leader_term(self) -> int:
        """The highest term of any LeaderElected; 0 before the first."""
        return self._leader_term

    @property
    def version(self) -> int:
        """The version of the state's format and rules that the cluster uses; see `model.VERSION`."""
        return self._version

    @property
    def key_count(self) -> int:
        return len(self._keyspace)

    @property
    def session_count(self) -> int:
        return len(self._sessions)

    @property
    def hash_of_keys(self) -> int:
        """The sum of `digest.hash_of` over all live keys.

        To get the sum at an earlier revision, subtract what each later change added to it (`digest.contribution_of`).
        """
        return self._keyspace.hash_of_keys

    @property
    def sequence_parent_count(self) -> int:
        """The number of parents that have a sequence counter."""
        return counters.count_parents(self._keyspace)

    def count_sequence_parents(self, low: bytes, high: bytes | None) -> int:
        """Returns how many parents with a sequence counter are within [low, high)."""
        return counters.count_parents(self._keyspace, low, high)

    def unused_sequence_parents(
        self, after: bytes | None, limit: int
    ) -> tuple[tuple[bytes, ...], bytes | None]:
        """Examines the next `limit` parents that have a sequence counter, and returns the parents without keys.

        Also returns the value of `after` for the next page, or None after the last page.
        """
        page = self._keyspace.counters.keys_after(after, limit)
        unused = tuple(parent for parent in page if counters.is_unused(self._keyspace, parent))
        return unused, page[-1] if len(page) == limit else None

    def sequence_counters(self, selector: Selector, limit: int) -> list[tuple[bytes, int]]:
        """Returns the first `limit` parents within a range that have a counter, each with its next number."""
        return counters.within(self._keyspace, *bounds(selector), limit)

    def has_sequence_parent(self, key: bytes) -> bool:
        """Returns whether the parent of a key has a sequence counter."""
        return parent_of(key) in self._keyspace.counters

    @property
    def key_holdings(self) -> Holdings:
        """The number and size of the live keys of each author. A key counts for the author who wrote it last."""
        return self._keyspace.holdings

    @property
    def session_holdings(self) -> Holdings:
        """The number and size of the sessions that each author opened, and the size of their stored results."""
        return self._sessions.holdings

    @property
    def results_size_bytes(self) -> int:
        """The size of the stored results of all numbered writes."""
        return self._sessions.results_size_bytes

    def held_by_nobody(self) -> tuple[int, int, int]:
        """Returns the number of keys and the number of sessions that count for no user, and their total size.

        The size includes the sequence counters.
        """
        keys, keys_bytes = self.key_holdings.total()
        sessions, sessions_bytes = self.session_holdings.total()
        size_bytes = self._keyspace.live_size_bytes + self._sessions.size_bytes
        return (
            self.key_count - keys,
            self.session_count - sessions,
            size_bytes - keys_bytes - sessions_bytes,
        )

    def space_of(self, author: str) -> int:
        """Returns how much of `size_bytes` an author's keys, sessions and stored results take."""
        sessions = self.session_holdings.of(author)
        keys = self.key_holdings.of(author)
        return keys.size_bytes + sessions.size_bytes + sessions.results_size_bytes

    @property
    def history_size(self) -> int:
        """The number of revisions in history."""
        return self._keyspace.history_size

    @property
    def history_size_bytes(self) -> int:
        """The size of history, with the old versions of keys; see `digest.py`."""
        return self._keyspace.history_size_bytes

    @property
    def archive_size_bytes(self) -> int:
        return self.archive.size_bytes

    @property
    def unfreed_size_bytes(self) -> int:
        """The size of compacted history that `tidy` has not freed, or can't free during a capture or scrub.

        This size is local to the member, and not part of the state.
        """
        return self._keyspace.unfreed_size_bytes

    @property
    def size_bytes(self) -> int:
        """The size of the state; see `digest.py`. It is the same on every member, whatever memory it has freed."""
        return (
            self._keyspace.size_bytes
            + self._sessions.size_bytes
            + self.accounts.size_bytes
            + self.archive.size_bytes
        )

    def revision_to_compact(self, revisions_max: int, size_bytes_max: int) -> int | None:
        """Returns the lowest revision to compact to, so that history fits these limits; None if it already fits.

        The cost is one binary search.
        """
        return self._keyspace.revision_to_compact(revisions_max, size_bytes_max)

    # --- reading --------------------------------------------------------------------------------

    def get(self, key: bytes) -> KeyValue | None:
        """Returns the live version of a key; None if it does not exist.

        Other threads may call this, too: it is a single lookup in a dict, and versions are immutable.
        """
        return self._keyspace.get(key)

    def range(
        self,
        query: Range,
        size_bytes_max: int | None = None,
        *,
        counted: bool = True,
        archived: bool = False,
    ) -> RangeResult | Failure:
        """Reads keys; returns a Failure if history does not have the requested revision.

        With `size_bytes_max` the result ends, with `more` set, before its items would exceed that size in a response
        (see `view.size_of`); at least one item is returned. If `counted` is False, the matches beyond the returned
        items are not counted, which is quicker. With `archived`, documents and flags at a compacted revision are read
        from the archive.
        """
        view = self._keyspace.at(query.revision)
        if (
            isinstance(view, Failure)
            and view.code is Code.COMPACTED
            and archived
            and query.revision > 0
            and self._version >= ARCHIVE_VERSION
            and is_archived(query.selector)
        ):
            view = self._past().at(query.selector, query.revision)
        if isinstance(view, Failure):
            return view
        if size_bytes_max and view is self._keyspace and view.live_size_bytes <= size_bytes_max:
            size_bytes_max = None  # Everything fits, so the keys need not be measured.
        return read_range(view, query, size_bytes_max, counted=counted)

    def evaluate(self, txn: Txn) -> TxnResult | Failure:
        """Runs a read-only transaction, under the same limits as a transaction that writes.

        Raises AssertionError if the transaction writes.
        """
        if nests_too_deep(txn):
            return UNDECODABLE
        transaction = self._transaction(txn, None)
        result = transaction.txn(txn)
        assert not transaction.changed, "a transaction that writes must go through the log"
        return result

    def try_out(self, op: Op, size_bytes_max: int) -> tuple[Result, WholeReads | None]:
        """Returns the result that a write would have now, and its `whole_reads`. Changes nothing."""
        if isinstance(op, Txn) and nests_too_deep(op):
            return UNDECODABLE, {}
        transaction = self._transaction(op, None)
        result = transaction.run(op)
        steps = list(cut_reads.steps_of(op, result))
        return result, cut_reads.complete(
            self._keyspace, steps, self.revision, transaction.get, size_bytes_max
        )

    def whole_reads(self, op: Op, outcome: Outcome, size_bytes_max: int) -> WholeReads | None:
        """Repeats the cut reads of an applied write in history; see `cut_reads.complete`."""
        after = self._keyspace.at(outcome.revision)
        if isinstance(after, Failure):
            return None
        steps = list(cut_reads.steps_of(op, outcome.result))
        return cut_reads.complete(
            self._keyspace, steps, outcome.revision - 1, after.get, size_bytes_max
        )

    def batches(self, first_revision: int, limit: int) -> Sequence[Batch] | Failure:
        """Returns history from a revision on, at most `limit` batches; a Failure if that revision was compacted."""
        return self._keyspace.batches(first_revision, limit)

    def is_unchanged(self, selector: Selector, revision: int, limit: int) -> bool:
        """See `Keyspace.is_unchanged`."""
        return self._keyspace.is_unchanged(*bounds(selector), revision, limit)

    def versions_of(self, key: bytes) -> list[tuple[KeyValue, Cause]]:
        """Returns the versions of a key in history and in the archive, ascending by revision.

        Each version is paired with a cause. A delete appears as a tombstone, whose `version` is 0, and the cause says
        why the key was deleted.
        """
        return list(self._past().changes_of(key, self.revision + 1))[::-1]

    def changes(self, selector: Selector, before: int = 0) -> Iterator[Change] | Failure:
        """Returns the versions of one key or of archived keys, as `versions_of` does, but the newest first.

        Only versions written before the revision `before` are returned; 0 means all versions. The iterator must be
        consumed before the next `apply`.
        """
        return self._past().changes(selector, before or self.revision + 1)

    def deletions(self, selector: Selector, limit: int) -> list[tuple[KeyValue, Cause]]:
        """Returns the `limit` most recent deletes of keys that have not been written again, the newest first.

        Deletes in compacted history are not included. The time taken is proportional to the number of deleted keys that
        the selector matches, whatever the limit.
        """
        found = self._keyspace.deletions(*bounds(selector), limit)
        past = self._past()
        return [(kv, past.cause_of(kv)) for kv in found]

    def deleted_at(self, selector: Selector) -> int:
        """See `Keyspace.deleted_at`."""
        return self._keyspace.deleted_at(*bounds(selector))

    def changed_at(self, selector: Selector) -> int:
        """See `Keyspace.changed_at`."""
        return self._keyspace.changed_at(*bounds(selector))

    def names(self, selector: Selector, start: int, delimiter: bytes, limit: int) -> list[bytes]:
        """See `KeyIndex.names`."""
        return self._keyspace.names(*bounds(selector), start, delimiter, limit)

    def last_change_of(self, key: bytes) -> int:
        """Returns the revision of the last write or delete of a key.

        Returns 0 if the key never existed, or if its delete has been compacted.
        """
        if (kv := self._keyspace.get(key)) is not None:
            return kv.mod_revision
        old = self._keyspace.old_versions(key)
        return old[-1].mod_revision if old and old[-1].mod_revision > self.compacted_revision else 0

    def sample(self, selector: Selector, count_max: int) -> list[KeyValue]:
        """See `Keyspace.sample`."""
        return self._keyspace.sample(*bounds(selector), count_max)

    def sizes(self, selector: Selector, after_revision: int, changes_max: int) -> Iterator[KeySize]:
        """See `sizes_of`."""
        return sizes_of(self._keyspace, self.archive, selector, after_revision, changes_max)

    def _past(self) -> Past:
        return Past(self._keyspace, self.archive)

    def session(self, id: int) -> Session | None:
        return self._sessions.get(id)

    def locks_wait(self, interface: Interface, session: int = 0) -> bool:
        """Returns whether a lock that a session asks for must wait after a restore; see `lock_wait.py`."""
        return lock_wait.lasts(self._sessions.get, interface, session)

    def is_former(self, session: int) -> bool:
        """Returns whether a restore has ended a session whose keys are still there; see `former_sessions.py`."""
        return former_sessions.is_former(self._sessions.get, session)

    def sessions(self, start_after: int = 0) -> Iterator[Session]:
        """Yields the sessions with an id above `start_after`, ascending.

        The iterator must be consumed before the next `apply`.
        """
        return self._sessions.above(start_after)

    def sessions_of(self, author: str, start_after: int) -> Iterator[Session]:
        """Yields sessions as `sessions` does, but only the sessions of one author."""
        return self._sessions.of(author, start_after)

    def session_keys(self, id: int) -> tuple[bytes, ...]:
        """Returns the keys that a session owns, ascending."""
        return self._keyspace.keys_of(id)

    def session_key_count(self, id: int) -> int:
        return self._keyspace.key_count_of(id)

    def ended_ttl(self, id: int) -> EndedTtl | None:
        """Returns what this member remembers of an ended session that gave keys a TTL."""
        return self._ended_ttls.get(id)

    def has_result(self, request: RequestId) -> bool:
        """Returns whether the result of a numbered write is stored."""
        results = self._sessions.results_of(request.session)
        return results is not None and request.sequence in results.by_number

    def foresee(self, request: RequestId) -> Failure | None:
        """Predicts whether a numbered write will be refused because its session already stores too many results.

        Returns the Failure if so, judging by the entries that this member has applied.

        A result of None does not guarantee that the write will be admitted: this member may not yet have applied the
        opening of the session, or its latest writes.
        """
        return self._sessions.foresee(request)

    # --- snapshots, digest and memory -------------------------------------------------------------

    def capture(self) -> Capture:
        """Returns the current state, to be written as a snapshot.

        The capture holds on to memory until it has been read to its end or is released.
        """
        remembered = supplement.capture(self.head, self._ended_ttls, self._keyspace, self.accounts)
        return Capture(self.freeze(), remembered)

    def freeze(self) -> FrozenState:
        """Returns the current state, to be read in pages. It holds on to memory until it is released."""
        return FrozenState(self.head, self._keyspace, self._sessions, self.accounts, self.archive)

    @property
    def head(self) -> Head:
        """The global values of the state, such as its revision, its version and the cluster id."""
        keyspace, accounts = self._keyspace, self.accounts
        head = Head(
            keyspace.revision,
            keyspace.compacted_revision,
            self._cluster_id,
            self._leader_term,
            self._version,
            self.time.time_ms,
            accounts.enabled,
            accounts.revision,
            accounts.secret,
            self.alarms,
        )
        return head if self.time.set_back is None else with_set_back(head, self.time.set_back)

    @staticmethod
    def prepare(slices: Iterable[bytes], existing: schemas.Get | None = None) -> Prepared:
        """Builds a state for `restore` from the bytes of a snapshot. The bytes may be split into slices anywhere.

        It changes no state machine, so it may run on any thread. Raises DamageError if the bytes are not a valid
        snapshot. `existing` is the `get` method of the state that will be replaced. The new state shares unchanged keys
        with that state, so that they are not in memory twice.
        """
        return snapshot.prepare(slices, existing)

    def restore(self, prepared: Prepared) -> None:
        """Replaces the state with a state that `prepare` returned. Each prepared state can be used only once.

        The call is quick, because `tidy` frees the old state later.
        """
        self._replaced.add(self._keyspace, self._sessions, self.accounts, self.archive)
        head, self._keyspace, self._sessions, self.accounts, self.archive = prepared.take()
        self._ended_ttls = prepared.ended_ttls
        self._cluster_id, self._leader_term = head.cluster_id, head.leader_term
        self._version, self.time = head.version, StampTime(head.time_ms, head.set_back)
        self.alarms = head.alarms
        self._stamp = None
        self.change_count += 1
        self._authorisation = Authorisation(self.accounts, self._sessions, self._keyspace)
        self.znodes = Znodes(self._keyspace)

    def replace_sessions_by_successors(self) -> None:
        """Replaces the sessions of clients by successor sessions; see `former_sessions.replace_by_successors`.

        A successor session takes over the keys of a client's session, and expires after one TTL because no client can
        renew it. Call this method only on a state that is being restored as a new cluster.
        """
        former_sessions.replace_by_successors(self._keyspace, self._sessions)

    def begin_lock_wait(self) -> None:
        """Makes locks wait; see `lock_wait.py`. Call it only on a state that is being restored as a new cluster."""
        lock_wait.begin(self._sessions, self.revision)

    def digest(self) -> str:
        """Returns a hash of the state, equal for equal states: 128 bits, in hexadecimal. Takes some microseconds."""
        return self._digest_parts().digest(self.head)

    def scrub(self) -> Scrub:
        """Returns a `Scrub`, which checks in steps whether the data in memory still matches the digest."""
        return Scrub(self.freeze(), self._digest_parts())

    def _digest_parts(self) -> DigestParts:
        keyspace, sessions = self._keyspace, self._sessions
        return DigestParts(
            keyspace.hash_of_keys,
            keyspace.hash_of_history,
            sessions.hash_of_sessions,
            sessions.hash_of_results,
            keyspace.hash_of_counters + keyspace.tree.hash,
            self.accounts.hash,
            self.archive.hash,
            self.size_bytes,
        )

    @property
    def untidy(self) -> bool:
        """Whether `tidy` has something to free. The end of a capture or scrub can make this true again."""
        return self._keyspace.untidy or self._replaced.can_free

    @property
    def frees_replaced(self) -> bool:
        """Whether `tidy` can free an old state that `restore` has replaced."""
        return self._replaced.can_free

    def tidy(self, budget: int) -> bool:
        """Frees memory of compacted history and replaced states, in about `budget` steps. Returns True if more is left.

        Data that a capture or scrub is still reading is not freed. Freeing has no effect on reads, snapshots or the
        digest.
        """
        return self._keyspace.tidy(budget) or self._replaced.free(budget)

    # --- applying -------------------------------------------------------------------------------

    def describe(self, command: Command) -> Description | None:
        """Returns the description of a command for the checks of rights and limits; see `describing.describe`."""
        return describe(command, self._keyspace.tree.prefix)

    def apply(self, entry: bytes) -> Applied:
        """Applies the commands of an entry, one by one. A command that can't be decoded changes nothing."""
        try:
            time_ms, proposals = commands.decode_commands(entry)
        except commands.UNREADABLE:
            return Applied([], [], [], [])
        self.time.take(time_ms, self._version, self._keyspace.revision)
        applied = self._applied = Applied([], [], [], [])
        self._keyspace.emptied = applied.emptied
        elected: int | None = None
        check: int | None = None
        silences: tuple[commands.Silences, ...] = ()
        for proposal in proposals:
            command = proposal.command
            result: Result
            nonce = 0
            if type(command) is Write:
                revision, result = self._execute(command)
                if command.request is not None:
                    nonce = command.request.nonce
            elif command is None:
                revision, result = self.revision, UNDECODABLE
            else:
                revision, result = self._execute(command)
                if isinstance(command, LeaderElected):
                    elected = command.term
                elif isinstance(command, DigestCheck):
                    check = command.digest_version
                elif isinstance(command, SessionExpire) and command.term == self._leader_term:
                    silences += (command.silences,) if command.silences is not None else ()
            applied.outcomes.append(
                Outcome(proposal.origin, proposal.number, revision, result, nonce)
            )
        self.change_count += 1
        if elected is not None or check is not None or silences:
            applied = msgspec.structs.replace(
                applied, elected=elected, check=check, silences=silences
            )
        return applied

    @property
    def batches_of_entry(self) -> Sequence[Batch]:
        """The revisions created so far by the entry that is being applied."""
        return self._applied.batches

    def _execute(self, command: Command) -> tuple[int, Result]:
        """Executes a command, and returns its revision and result.

        If the command is a retry of a numbered write, the stored result is returned instead.
        """
        checked: Description | None = None  # Set only while authentication is on.
        if type(command) is Write and type(command.op) is Put and not self.accounts.enabled:
            # Every version of the state supports a plain put, so nothing is left to check.
            request = command.request
        elif (described := self.describe(command)) is None:
            return self._keyspace.revision, UNDECODABLE
        elif self._version < described.version:
            # This refusal is not stored for retries. Older members can't decode the command and so store no result, and
            # all members must keep the same state.
            return self._keyspace.revision, described.too_early
        else:
            request, checked = described.request, described if self.accounts.enabled else None
            if checked is not None and not self._authorisation.allows(checked, self._version):
                return self._keyspace.revision, DENIED
        if request is None:
            result = self._change(command)
            # The revision is read after the change, which may have raised it.
            return self._keyspace.revision, result
        if self._sessions.get(request.session) is None:
            return self._result_without_session(
                None if checked is None else checked.author, request
            )
        stored = self._sessions.admit(request)
        if stored is not None:
            return (self._keyspace.revision, stored) if isinstance(stored, Failure) else stored
        if checked is not None and (refused := self._refuse_large_result(checked)) is not None:
            return self._keyspace.revision, refused
        result = self._change(command)
        if result is schemas.UNPROVEN:
            # The result is not stored, because the proposing member will propose the write again, with a proof that its
            # documents fit their schemas.
            return self._keyspace.revision, result
        revision = self._keyspace.revision
        nonce = request.nonce if self._version >= NONCES_VERSION else 0
        self._sessions.keep(request.session, request.sequence, revision, result, nonce)
        return revision, result

    def _result_without_session(self, author: str | None, request: RequestId) -> tuple[int, Result]:
        """Answers a numbered request whose session does not exist.

        If the request was applied before a restore, a successor session may still have its result, which is then
        returned. Otherwise the result is a Failure.
        """
        moved = former_sessions.as_request_of_successor(self._sessions, request)
        if moved is not None and self._authorisation.may_number(author, moved.session):
            results = self._sessions.results_of(moved.session)
            if results is not None and (stored := results.by_number.get(moved.sequence)):
                answer = stored.answer(moved)
                return (self._keyspace.revision, answer) if isinstance(answer, Failure) else answer
        return self._keyspace.revision, Failure(
            Code.REQUEST_FORGOTTEN,
            "the session that numbered the request does not exist",
            value=request.session,
        )

    def _refuse_large_result(self, command: Description) -> Failure | None:
        author, op = command.author, command.effect
        if author is None or op is None or self._version < USER_RESULTS_VERSION:
            return None
        refused = self._sessions.refuse_large_result(author, op)
        if refused is None or not self.accounts.shared or self.accounts.rights(author).root:
            return None
        return refused

    def _change(self, command: Command) -> Result:
        if isinstance(command, Write):
            return self._write(command)
        if isinstance(command, WriteZnodes):
            return self._write_znodes(command)
        if isinstance(command, SessionOpen):
            return self._open(command)
        if isinstance(command, SessionClose):
            return self._close(command)
        if isinstance(command, SessionExpire):
            return self._expire(command)
        if isinstance(command, Compact):
            return self._keyspace.compact(command.revision) or Done()
        if isinstance(command, DigestCheck):
            return Done()
        if isinstance(command, ChangeAccounts):
            return self._change_accounts(command)
        if isinstance(command, UseVersion):
            return self._use_version(command)
        if isinstance(command, TrimArchive):
            return self._trim(command)
        if isinstance(command, FreeCounters):
            counters.free(self._keyspace, command.parents)
            return Done()
        if isinstance(command, SetAlarm):
            return self._set_alarm(command)
        if isinstance(command, LeaderElected):
            return self._elect(command)
        if isinstance(command, ResumeZnodes):
            return order.resume(self._sessions, command.session)
        if isinstance(command, MountZnodes):
            return self._mount(command.prefix)
        if isinstance(command, RemoveZnodes):
            stamp = self._stamp_of(SYSTEM)
            batch = operations.remove_due(self._keyspace, command.paths, stamp, self.time.age_ms)
            if batch is not None:
                self._applied.batches.append(batch)
            return Done()
        return unhandled(command, UNDECODABLE)

    def _change_accounts(self, command: ChangeAccounts) -> Result:
        change = command.change
        if isinstance(change, commands.SignOnChange):
            rules = sign_on.SignOnRules(
                self.accounts, self._change_locally, self._count_holdings, self.time.time_ms
            )
            if isinstance(change, commands.SetSignOn):
                return rules.configure(change)
            return rules.admit(change)
        if self._version >= SIGN_ON_VERSION and (refused := sign_on.refusal(change)):
            return refused
        return self._change_locally(change, command.author)

    def _count_holdings(self, user: str) -> tuple[int, int]:
        return self.session_holdings.of(user).count, self.key_holdings.of(user).count

    def _change_locally(self, change: commands.LocalChange, author: str = SYSTEM) -> Result:
        if self._version < IDENTITY_VERSION:
            return self.accounts.change(change)
        if isinstance(change, DeleteUser) and self._version >= DELETION_STEPS_VERSION:
            unfinished = user_deletion.take_step(self.accounts, self._sessions, change)
            if unfinished is not None:
                return unfinished
        if self._version < FORMER_RIGHTS_VERSION:
            result = self.accounts.change(change, self.revision)
        else:
            authors = self._keyspace.holdings.in_catalog
            result = former_rights.change_accounts(self.accounts, change, authors, self.revision)
        if isinstance(change, DeleteUser) and not isinstance(result, Failure):
            self._sessions.disown(change.name)
            sign_on.forget(self.accounts, change.name)
            if self._version >= DELETED_USERS_VERSION:
                user_deletion.remember(self.accounts, change.name, self.time.time_ms)
        if (note := commands.note_of(change)) is not None and not isinstance(result, Failure):
            return self._write(Write(note, author=author))
        return result

    def _use_version(self, command: UseVersion) -> Result:
        version = max(self._version, min(command.version, VERSION))
        if self._version < ARCHIVE_VERSION <= version:
            self.archive.begin(self._keyspace)
        if self._version < NEW_SECRET_VERSION <= version:
            self.accounts.replace_secret(command.secret)
        self._version = version
        return Done()

    def _trim(self, command: TrimArchive) -> Result:
        for key, revision in command.revisions:
            self.archive.drop(key, revision)
        for group in command.groups:
            self.archive.drop_gap(group)
        return Done()

    def _stamp_of(self, author: str) -> Stamp | None:
        """Returns the stamp of a change that is made now. Consecutive changes with equal stamps share one object."""
        if self._version < 2:
            return None
        stamp, time_ms = self._stamp, self.time.time_ms
        if stamp is None or stamp.time_ms != time_ms or stamp.author != author:
            stamp = self._stamp = Stamp(author, time_ms)
        return stamp

    def _write(self, command: Write) -> Result:
        op = command.op
        stamp = self._stamp_of(command.author)
        result: Result
        if type(op) is Put and not op.sequence and not op.key.startswith(_SPECIAL):
            result, batch = run_single_put(self._keyspace, self._sessions, op, stamp)
            if batch is not None:
                self._applied.batches.append(batch)
            return result
        put = put_with_compare(op) if type(op) is Txn else op
        ordinary = isinstance(put, Put) and not put.key.startswith(_SPECIAL)
        if isinstance(put, Put) and not put.sequence and (ordinary or not self._has_rules(put.key)):
            if isinstance(op, Txn):
                result, batch = run_put_with_compare(
                    self._keyspace, self._sessions, op.compares[0], put, stamp
                )
            else:
                result, batch = run_single_put(self._keyspace, self._sessions, put, stamp)
        else:
            if isinstance(op, Txn) and nests_too_deep(op):
                return UNDECODABLE
            transaction = self._transaction(op, stamp)
            result = transaction.run(op)
            if (
                self._version >= schemas.VERSION
                and not isinstance(result, Failure)
                and not transaction.is_proven(command.proofs)
            ):
                result = schemas.UNPROVEN
            if self._version >= DECISIONS_VERSION and not isinstance(result, Failure):
                result = transaction.apply_decisions(self._authorisation.forget) or result
            batch = None if isinstance(result, Failure) else transaction.commit()
        if batch is not None:
            self._applied.batches.append(batch)
            if not ordinary:
                self._record(batch)
        return result

    def _has_rules(self, key: bytes) -> bool:
        """Returns whether a put of a key needs a `Transaction`, because a decision or a schema may apply to it."""
        if key.startswith(decisions.ROOT):
            return self._version >= DECISIONS_VERSION and decisions.concerns(key)
        return self._version >= schemas.VERSION and schemas.may_need_proof(key, self._keyspace.get)

    def _write_znodes(self, command: WriteZnodes) -> Result:
        if not self._keyspace.tree.prefix:
            return UNDECODABLE
        if command.session:
            refusal = order.take_turn(self._sessions, command.session, command.sequence)
            if refusal is not None:
                return refusal
            read = self.before_znode_write.pop((command.session, command.sequence), None)
            if read is not None:
                read()
        rights, stamp = self.accounts.rights(command.author), self._stamp_of(command.author)
        result, batch = operations.Multi(
            self._keyspace, self._sessions, command, rights, stamp
        ).run()
        if batch is not None:
            self._applied.batches.append(batch)
        return result

    def _mount(self, prefix: bytes) -> Result:
        try:
            check_prefix(prefix)
        except ValueError:
            return UNDECODABLE
        keyspace, tree = self._keyspace, self._keyspace.tree
        in_use = tree.root and keyspace.count(tree.root, prefix_end(tree.root))
        if prefix != tree.prefix and not in_use:
            tree.mount(keyspace, prefix)
        return Done()

    def _transaction(self, op: Op, stamp: Stamp | None) -> Transaction:
        if isinstance(op, EntryTxn):
            return EntryTransaction(self._keyspace, self._sessions, stamp, self._version)
        if isinstance(op, RestoringTxn):
            return RestoringTransaction(self._keyspace, self._sessions, stamp, op)
        return Transaction(self._keyspace, self._sessions, stamp)

    def _record(self, batch: Batch) -> None:
        if self._version >= ARCHIVE_VERSION:
            self.archive.record(batch)

    def _open(self, command: SessionOpen) -> Result:
        if command.id <= 0:
            return UNDECODABLE
        if command.id in self._sessions:
            return Failure(Code.SESSION_EXISTS, "the session exists already", value=command.id)
        session = Session(
            command.id,
            command.ttl_ms,
            command.disconnect_grace_ms,
            tuple(sorted(command.metadata)),
            self._keyspace.revision,
            # At version 1 the author is left out, because members of earlier releases would not record it, and all
            # members must keep the same state.
            "" if self._version < 2 else command.author,
        )
        self._sessions.open(session)
        self._ended_ttls.opened(session.id)
        self._applied.opened.append(session)
        if isinstance(command, ConsulSessionOpen):
            stamp = self._stamp_of(command.author)
            event = consul_sessions.plan_open(self._keyspace, session.id, command.record, stamp)
            self._applied.batches.append(self._keyspace.commit((event,), stamp))
        return SessionResult(session)

    def _close(self, command: SessionClose) -> Result:
        if command.id not in self._sessions:
            return Failure(Code.SESSION_NOT_FOUND, "the session does not exist", value=command.id)
        return self._end(command.id, Cause.SESSION_CLOSED, self._stamp_of(command.author))

    def _expire(self, command: SessionExpire) -> Result:
        if self._leader_term and command.term == self._leader_term:
            transfers = transfers_by_session(command)
            explained = {each.session: each for each in command.explanations}
            for id in command.ids:
                if id in self._sessions:
                    before = self.revision
                    self._end(id, command.cause, self._stamp_of(SYSTEM), transfers.get(id))
                    if id in explained:
                        revision = 0 if self.revision == before else self.revision
                        self._applied.expired.append((revision, explained[id]))
        return Done()

    def _end(
        self, id: int, cause: Cause, stamp: Stamp | None, transfers: Transfers | None = None
    ) -> SessionResult:
        end = None
        if stamp is not None and self._version >= DETAILS_VERSION:
            end = consul_sessions.plan_end(self._keyspace, id, cause, stamp)
        if end is None:
            end = plan_session_end(self._keyspace, id, cause, transfers, stamp)
        for successor in end.successors:
            self._authorisation.forget(successor.id)
            if successor.id not in self._sessions:
                self._open(
                    SessionOpen(successor.id, successor.ttl_ms, None, successor.metadata, SYSTEM)
                )
        if end.events:
            batch = self._keyspace.commit(end.events, stamp)
            self._applied.batches.append(batch)
            self._record(batch)
        self._applied.ended.append(id)
        self._authorisation.forget(id)
        session = self._sessions.end(id)
        if cause is Cause.SESSION_CLOSED and not end.events:
            self._ended_ttls.closed_empty(session, self.revision, self.time.time_ms)
        return SessionResult(session, end.deleted)

    def _set_alarm(self, command: SetAlarm) -> Result:
        others = {alarm for alarm in self.alarms if alarm != command.alarm}
        self.alarms = tuple(sorted({*others, command.alarm} if command.raised else others))
        return Done()

    def _elect(self, command: LeaderElected) -> Result:
        self._leader_term = max(self._leader_term, command.term)
        if self._cluster_id < 0:
            if self.accounts.lacks_secret:
                self.accounts.replace_secret(command.secret)
            before, long = self.revision, self._cluster_id == RESTORED_LONG
            revision = revision_jump.first_revision(before, command.clock_us, long=long)
            if self._keyspace.skip_to(revision) and self._version >= ARCHIVE_VERSION:
                self.archive.add_gap(Gap(Scope.RESTORE, b"", before, revision))
        if self._cluster_id <= 0:
            self._cluster_id = max(command.cluster_id, 0)
        return Done()
