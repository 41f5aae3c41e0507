"""The rows of each group. Every module has a function `run`, which gets a `World` and the size of the input."""
