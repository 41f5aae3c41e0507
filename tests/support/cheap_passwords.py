"""Reduces the cost of argon2 in the process that imports this module, as the real cost would slow down many tests."""

from functools import partial

import argon2

argon2.PasswordHasher = partial(  # type: ignore[misc,assignment]  # the class is only called
    argon2.PasswordHasher, time_cost=1, memory_cost=8, parallelism=1
)
