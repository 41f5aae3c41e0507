"""A member's periodic work, and the commands that the leader proposes without a client's request, such as compactions.

Code outside this package uses only `manager.Upkeep`. That class's docstring says how to add periodic work.
"""
