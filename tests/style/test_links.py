"""Every relative link, anchor and module path in the Markdown files resolves."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PAGES = sorted(
    page for pattern in ("*.md", "docs/**/*.md", "examples/**/README.md", "tests/*.md") for page in ROOT.glob(pattern)
)
MODULES = [
    f"/{path.relative_to(ROOT)}" for name in ("blumfeld", "tests", "bench") for path in (ROOT / name).rglob("*.py")
]


def prose(page):
    return re.sub(r"(?ms)^ *```.*?^ *```", "", page.read_text(encoding="utf-8"))


def anchors(page):
    """Return the anchors that GitHub generates for a page's headings."""
    found = set()
    for heading in re.findall(r"(?m)^#+ (.*)", prose(page)):
        anchor = base = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
        repeats = 0
        while anchor in found:
            repeats += 1
            anchor = f"{base}-{repeats}"
        found.add(anchor)
    return found


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_links_resolve(page):
    broken = []
    for link in re.findall(r"\]\((?!\w+://)([^)\s]+)\)", re.sub(r"`[^`\n]*`", "code", prose(page))):
        path, _, anchor = link.partition("#")
        target = page.parent / path if path else page
        if not target.exists() or (anchor and anchor not in anchors(target)):
            broken.append(link)
    assert broken == []


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_module_paths_exist(page):
    paths = re.findall(r"`([a-z_]+(?:/[a-z_0-9]+)+\.py)`", prose(page))
    missing = [
        path
        for path in paths
        if not any(module.endswith(f"/{path}") for module in MODULES)
        and not (ROOT / path).exists()
        and not (page.parent / path).exists()
    ]
    assert missing == []
