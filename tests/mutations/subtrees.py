"""Mutations of copying, moving, exporting and importing keys."""

from tests.mutations.mutation import Mutation

CLI = "client/coordctl/subtrees"
READING = "coordinator/subtrees/reading.py"
WRITING = "coordinator/subtrees/writing.py"
COMMANDS = "tests/unit/subtrees/test_commands.py"
DETAILS = "tests/unit/subtrees/test_details.py"

MUTATIONS = [
    Mutation("only-root-exports-hashes", READING, "acl = acls.to_show(acl, ())", "pass", DETAILS),
    Mutation(
        "an-import-confirms-no-value-to-a-writer",
        WRITING,
        "self._mode.blind and not self._may_read(now.key)",
        "False",
        DETAILS,
    ),
    Mutation(
        "an-import-widens-no-acl",
        WRITING,
        "if not acls.is_within(wanted, present):",
        "if False:",
        DETAILS,
    ),
    Mutation(
        "keys-keep-the-protection-of-their-parent",
        WRITING,
        "self._closed = item.key",
        "pass",
        DETAILS,
    ),
    Mutation(
        "a-copy-has-no-rights-of-another-author",
        WRITING,
        "guards.authored(self._store, self._user, put, owner)",
        "self._user.user, put",
        DETAILS,
    ),
    Mutation(
        "mv-deletes-no-changed-key",
        WRITING,
        "origin.mod_revision != item.revision or ",
        "",
        COMMANDS,
    ),
    Mutation(
        "mv-deletes-no-changed-key-in-another-cluster",
        WRITING,
        "if change.expected not in (None, now.mod_revision):",
        "if False:",
        COMMANDS,
    ),
    Mutation(
        "a-folder-travels-with-its-keys",
        f"{CLI}/mover.py",
        "folders.append(change)",
        "pass",
        DETAILS,
    ),
    Mutation(
        "a-damaged-backup-is-not-imported",
        f"{CLI}/backups.py",
        "    checked.finish()\n",
        "",
        COMMANDS,
    ),
    Mutation(
        "mv-deletes-no-key-whose-copy-was-refused",
        f"{CLI}/transfers.py",
        " if each.outcome in mover.DONE",
        "",
        f"{COMMANDS}::test_mv_keeps_a_key_that_the_other_cluster_refuses_after_the_check",
    ),
    Mutation(
        "a-backup-gives-its-counters",
        f"{CLI}/backups.py",
        "section == Section.COUNTERS",
        "False",
        f"{DETAILS}::test_a_backup_has_the_folders_that_have_a_counter_or_an_acl",
    ),
]
