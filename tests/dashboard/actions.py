"""Edits in the dashboard and on the command line."""

from coordinator.gateways.dashboard.pages import files

FLAG = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}


def confirm(page, name):
    page.get_by_role("dialog").get_by_role("button", name=name, exact=True).click()


def edit(page, key, text):
    page.goto(f"/#/keys?key={key}")
    page.get_by_role("button", name="Edit").click()
    page.get_by_role("textbox", name="Value").fill(text)
    page.get_by_role("button", name="Review changes").click()


def save(page):
    page.get_by_role("button", name="Save", exact=True).click()


RANDOM = """
let state = 7;
const random = (count) => (state = (state * 48271) % 2147483647) % count;
const list = (size, make) => Array.from({length: random(size)}, make);
"""


def run(page, module, program):
    """Runs JavaScript in the page, with a module bound to the name `it`, and returns the problems that it found."""
    page.goto("/")
    path = next(f"/{name}" for name in files() if name.endswith(f"/lib/{module}"))
    return page.evaluate(
        f"async (path) => {{ {RANDOM} const it = await import(path); const wrong = []; {program} return wrong; }}",
        path,
    )
