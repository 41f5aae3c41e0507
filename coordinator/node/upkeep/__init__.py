"""A member's periodic work, and the commands that the leader proposes without a client's request, such as compactions.

Code outside this package uses only `manager.Upkeep`, and the constant `compaction.LEAST_SHARE`. The docstring of
`Upkeep` says how to add periodic work.
"""
