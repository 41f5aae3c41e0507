"""Replaying a log gives the same results as in release 0.2.0, for every command, whether authorised or not."""

import hashlib
import random

from coordinator.state import commands as c
from coordinator.state.machine import StateMachine
from coordinator.state.model import SYSTEM, Access, Acl, Identity, Permission, RaisedAlarm

RELEASED = "3ace0e2bbc26af20ef93482752a6c4601aefd7fd135e43832819adb8643079b9"
"""The result of `fingerprint` with the package `coordinator` of commit 33f94af."""
KEYS = (b"/z/a", b"/z/a/", b"/z/a/1", b"/z/a/2", b"/z/b", b"/z/b/1", b"/z/b/2", b"/c")
OPEN = (Acl(31, "world", "anyone"),)


class Commands(random.Random):
    def maybe(self, share=0.2):
        return self.random() < share

    def some(self, make, below=3):
        return tuple(make() for _ in range(self.randrange(below)))

    def session(self):
        return self.choice([0, 0, 1, 2, 3, 4])

    def selector(self):
        one = c.Selector(self.choice(KEYS))
        return self.choice([one, one, c.Selector(b"/z/a/", b"/z/a0"), c.Selector(b"/z", b"")])

    def op(self):
        key, share = self.choice(KEYS), self.random()
        if share < 0.45:
            options = self.maybe(), self.maybe(), self.maybe(0.1), self.maybe(0.1)
            return c.Put(key, b"v", self.session(), *options)
        if share < 0.52:
            return c.DetailedPut(key, b"v", self.session(), flags=1)
        if share < 0.7:
            return c.DeleteRange(self.selector(), self.maybe())
        compare = c.Compare(self.selector(), c.Operator.EQUAL, c.Target.VERSION, 0)
        reads = (c.Range(self.selector()),) * self.maybe()
        txn = c.Txn((compare,) * self.maybe(0.5), self.some(self.op) + reads, self.some(self.op, 2))
        for _ in range(self.randint(14, 17) * self.maybe(0.1)):
            txn = c.Txn((), (txn,))
        return txn

    def znode_op(self):
        path = self.choice(KEYS)[2:]
        create = c.CreateZnode(path, b"x", OPEN, self.randrange(5))
        restore = c.RestoreZnode(path, b"", OPEN, session=self.session())
        others = c.DeleteZnode(path), c.SetZnodeData(path, None), c.SetZnodeAcl(path, OPEN)
        return self.choice([create, create, create, restore, c.CheckZnode(path), *others])

    def command(self):
        author = self.choice(["a", "a", "a", "b", "b", "root", "", "gone", SYSTEM])
        number = c.RequestId(self.randint(1, 4), self.randint(1, 60)) if self.maybe(0.4) else None
        session, share = self.session(), self.random()
        if share < 0.4:
            return c.Write(self.op(), number, author)
        if share < 0.47:
            put = c.EntryPut(self.choice(KEYS), b"v", session, verb=c.Verb(self.randrange(4)))
            steps = (put, c.EntryRead(self.selector()))[: self.randrange(3)]
            return c.Write(c.EntryTxn((), steps), number, author)
        if share < 0.67:
            ops, identities = self.some(self.znode_op), (Identity("super", ""),)
            return c.WriteZnodes(ops, identities, session, self.randrange(4), author)
        if share < 0.77:
            return c.SessionOpen(session, 1000, author=author)
        if share < 0.8:
            return c.ConsulSessionOpen(session, 1000, author=author, record=b"{}")
        if share < 0.86:
            return c.SessionClose(session, number, author)
        if share < 0.92:
            changes = [
                c.DeleteUser("b"),
                c.GrantRole("b", "a"),
                c.DeleteToken("x"),
                c.DisableAuth(),
            ]
            changes += [c.AddUser("b"), c.GrantRole("b", "b"), c.EnableAuth(b"k")] * 2
            return c.ChangeAccounts(self.choice(changes), author)
        others = [c.ResumeZnodes(session, author), c.MountZnodes(b"/z"), c.Compact(5, number)]
        others += [c.SetAlarm(RaisedAlarm(1, corrupt=False), self.maybe()), c.DigestCheck(1)]
        others += [c.TrimArchive(()), c.FreeCounters(()), c.RemoveZnodes(())]
        return self.choice([*others, c.SessionExpire(1, (session,))])

    def log(self):
        changes = [c.AddUser("root"), c.GrantRole("root", "root")]
        for name, end in ("a", b"/z/b"), ("b", b"/z/c"):
            right = Permission(access=Access.READ_WRITE, key=b"/z/" + name.encode(), end=end)
            changes += [c.AddUser(name), c.AddRole(name), c.GrantRole(name, name)]
            changes.append(c.GrantPermission(name, right))
        accounts = [c.ChangeAccounts(change, SYSTEM) for change in (*changes, c.EnableAuth(b"k"))]
        for begin, length in (
            ([c.LeaderElected(1, 1)], 30),
            ([c.UseVersion(2), *accounts], 60),
            ([c.UseVersion(3), c.MountZnodes(b"/z")], 300),
        ):
            yield from begin
            yield from (self.command() for _ in range(length))


def fingerprint():
    found = hashlib.sha256()
    for seed in range(20):
        state = StateMachine()
        for command in Commands(seed).log():
            entry = c.encode_bundle([c.encode_proposal(1, 1, command)], 5)
            result = state.apply(entry).outcomes[0].result
            found.update(f"{getattr(result, 'message', '')} {state.digest()}".encode())
    return found.hexdigest()


def test_they_have_the_same_failures_and_digests():
    assert fingerprint() == RELEASED
