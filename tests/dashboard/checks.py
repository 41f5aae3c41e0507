"""Checks that each view of the dashboard is accessible in both themes, and fully visible at each width."""

import base64
import os
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from importlib.resources import files
from pathlib import Path

SIZES = ((1360, 800), (800, 800), (390, 800))

AUDIT = """async (runOnly) => {
  const { violations } = await axe.run({ resultTypes: ["violations"], ...(runOnly && { runOnly }) });
  return violations
    .filter(({ impact }) => impact === "serious" || impact === "critical")
    .flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html.slice(0, 200)} ${node.failureSummary}`));
}"""
OUT_OF_SIGHT = """() => {
  const isBeyond = (element) => {
    const { left, right, width } = element.getBoundingClientRect();
    const edge = element.closest(".scrolling, dialog")?.getBoundingClientRect().right ?? innerWidth;
    return width > 0 && (left < 0 || right > Math.min(edge, innerWidth) + 1);
  };
  const all = (selector) => [...document.querySelectorAll(selector)];
  return [
    ...all("html, main, .detail, dialog").filter((each) => each.scrollWidth > each.clientWidth),
    ...all("button, .button, input, select").filter(isBeyond),
  ].map((element) => element.outerHTML.slice(0, 200));
}"""
RECORD_NOTICES = """() => {
  const notices = document.getElementById("notices");
  window.noticed = "";
  new MutationObserver(() => (window.noticed += notices.textContent)).observe(notices, { childList: true });
}"""
SETTLED = """async () => {
  await new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)));
  for (const animation of document.getAnimations()) animation.finish();
}"""


@cache
def _axe() -> str:
    return (files("axe_playwright_python") / "axe.min.js").read_text(encoding="utf-8")


def rows(page, table: str):
    """Returns the rows of the table with this name."""
    return page.get_by_role("table", name=table, exact=True).locator("tbody tr")


@contextmanager
def notice(page, text: str) -> Iterator[None]:
    """Waits for a notice that the block causes, although it is only shown for a few seconds."""
    page.evaluate(RECORD_NOTICES)
    yield
    page.wait_for_function("(text) => window.noticed.includes(text)", arg=text)


def check_view(page, name: str) -> None:
    """Fails if axe-core has a serious finding, or if content is out of sight at one of the widths.

    If the variable DASHBOARD_SHEETS names a folder, a picture of the view in all widths and themes is saved there.
    """
    folder, before = os.environ.get("DASHBOARD_SHEETS"), page.viewport_size
    pictures = {"light": [], "dark": []}
    faults = []
    page.mouse.move(0, 0)
    if not page.evaluate("'axe' in window"):
        page.evaluate(_axe())
    for width, height in SIZES:
        page.set_viewport_size({"width": width, "height": height})
        widest = width == SIZES[0][0]
        for colours in pictures if widest or folder else ("light",):
            page.emulate_media(color_scheme=colours)
            page.evaluate(SETTLED)
            if folder:
                pictures[colours].append(page.screenshot())
            if widest:
                faults += page.evaluate(AUDIT, ["color-contrast"] if colours == "dark" else None)
        faults += [f"at {width} px: {each}" for each in page.evaluate(OUT_OF_SIGHT)]
    page.set_viewport_size(before)
    page.emulate_media(color_scheme="light")
    if folder:
        _save_sheet(page.context, pictures.values(), Path(folder) / f"{name}.png")
    assert not faults, "\n".join((name, *faults))


def _save_sheet(context, rows, path: Path) -> None:
    def image(picture: bytes) -> str:
        return f'<img height=600 src="data:image/png;base64,{base64.b64encode(picture).decode()}">'

    lines = "".join(f"<div>{' '.join(map(image, row))}</div>" for row in rows)
    sheet = context.new_page()
    sheet.set_content(f'<body style="margin: 0; background: grey; white-space: nowrap">{lines}')
    sheet.screenshot(path=path, full_page=True)
    sheet.close()
