"""Reads the tables in which the design page states the results of the model."""

from tests.model.spin import FOLDER

SERVER = FOLDER.parents[1] / "coordinator"


def design_table(heading: str) -> dict[str, list[str]]:
    """Returns the rows of the table whose first column has this heading, by their first cell."""
    page = (SERVER / "consensus/DESIGN.md").read_text().replace("`", "")
    lines = page.split(f"\n| {heading} |")[1].split("\n\n")[0].splitlines()[2:]
    rows = (line.strip("| ").split(" | ") for line in lines)
    return {first: others for first, *others in rows}
