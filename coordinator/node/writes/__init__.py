"""The path of a command into the log, and the checks along that path."""
