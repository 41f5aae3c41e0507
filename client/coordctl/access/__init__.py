"""Roles, users, single sign-on and quotas as one file: `coordctl access`."""
