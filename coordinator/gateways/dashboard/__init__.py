"""The dashboard that every node serves at `/`; `static/` has its files (docs/operate/dashboard.md)."""
