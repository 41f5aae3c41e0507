"""Documents as files: the commands `config push` and `config pull`, and what `config put` shares with them."""
