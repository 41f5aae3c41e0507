"""Generates the reference pages of the manual from the code: `python -m scripts.reference`, which `make gen` runs.

Each page begins with a written introduction. Everything after the line `MARK` is generated.
"""

MARK = "<!-- The rest of this page is generated from the code by `make gen`. -->\n"
