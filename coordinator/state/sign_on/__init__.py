"""The replicated part of single sign-on: its configuration, and the users that it creates."""
