"""Decides whether a command may be applied, by the rights that its author has at the command's place in the log.

The *author* of a command is the user who requested it. The author of a session is the user who opened it.
"""

from coordinator.state.accounts import Accounts, may_use
from coordinator.state.consul.sessions import acting_in
from coordinator.state.description import Description, Proposer
from coordinator.state.keyspace import Keyspace
from coordinator.state.model import IDENTITY_VERSION
from coordinator.state.sessions import Sessions


class Authorisation:
    """Checks the rights of commands, and caches who may write the keys of each session.

    While authentication is on, every command must go through `allows`; otherwise a session could gain keys that the
    cached user may not write, and the cache would not notice.
    """

    def __init__(self, accounts: Accounts, sessions: Sessions, keyspace: Keyspace) -> None:
        self._accounts = accounts
        self._sessions = sessions
        self._keyspace = keyspace
        self._writable_sessions: dict[int, tuple[str, int]] = {}
        """For each session, the author who was last found to have write access to all of its keys.

        The author is paired with the revision of the accounts (users and roles) at that check. The entry is valid only
        while that revision is unchanged.
        """

    def allows(self, command: Description, version: int) -> bool:
        """Returns whether the author has the rights that a command needs.

        `version` is the version of the state's format and rules that the cluster uses (`model.VERSION`).
        """
        author = command.author
        if author is None:
            return True
        rights = self._accounts.rights(author)
        if rights.root:
            # Root may add keys that the cached author can't write, so the cached checks of these sessions are dropped.
            for session in command.sessions:
                self.forget(session)
            return True
        if command.proposer is not Proposer.USER:
            return False
        # The user who opens a session may have been deleted since the command was proposed.
        opens = command.session_bytes is not None and version >= IDENTITY_VERSION
        if opens and author and self._accounts.user(author) is None:
            return False
        if command.access is not None and rights.missing(command.access) is not None:
            return False
        for session in command.sessions:
            if not self._owns(author, session, version):
                return False
        return self.may_number(author, command.numbered_in)

    def may_number(self, author: str | None, session_id: int) -> bool:
        """Returns whether an author may send numbered writes in this session.

        A numbered write has a request id in a session, so that a retry is not applied twice. The session stores the
        results of those writes, which can contain data that other users may not read. So only the author who opened the
        session, or root, may use it. A session without an author is open to all.
        """
        session = self._sessions.get(session_id)
        if session is None or author is None:
            return True
        return session.author in ("", author) or self._accounts.rights(author).root

    def _owns(self, author: str, session: int, version: int) -> bool:
        """Returns whether an author may end a session or add a key to it; see `accounts.may_use`."""
        record, keys = self._sessions.get(session), self._keyspace
        if record is None:
            return True  # The command fails later, because the session does not exist.
        checked = (author, self._accounts.revision)
        if keys.key_count_of(session) and self._writable_sessions.get(session) == checked:
            return True
        acting = acting_in(record, author, self._accounts, keys.get, version)
        if not may_use(self._accounts.rights(author), acting, record, keys.keys_of(session)):
            return False
        # From now on, this author can add keys to the session without a new check of all its keys.
        self._writable_sessions[session] = checked
        return True

    def forget(self, session: int) -> None:
        """Drops the cached check for a session. Call it when the session ends, or gets keys without a check."""
        self._writable_sessions.pop(session, None)
