"""Configuration documents as local files: `config push`, `config pull`, and the code they share with `config put`."""
