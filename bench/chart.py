"""Draws the ratios of a benchmark as an SVG bar chart."""

from __future__ import annotations

import math
from collections.abc import Mapping
from xml.sax.saxutils import escape

WIDTH, LABEL_WIDTH, VALUE_WIDTH, ROW_HEIGHT = 760, 290, 50, 22
BETTER, WORSE = "#2f7d4f", "#b5562b"


def ratio_chart(title: str, groups: Mapping[str, tuple[bool, Mapping[str, float]]]) -> str:
    """Return a chart with one bar per ratio and a vertical line at 1.

    Args:
        title: The heading of the chart.
        groups: For each heading, whether a higher ratio is better, and the ratios by label.
    """
    largest = max((ratio for _, ratios in groups.values() for ratio in ratios.values()), default=1)
    unit = (WIDTH - LABEL_WIDTH - VALUE_WIDTH) / max(math.ceil(largest * 2) / 2, 1)
    shapes, y = [f'<text x="10" y="22" font-size="15" font-weight="bold">{escape(title)}</text>'], 30
    for heading, (higher_is_better, ratios) in groups.items():
        if not ratios:
            continue
        y += ROW_HEIGHT + 6
        direction = "higher" if higher_is_better else "lower"
        shapes.append(f'<text x="10" y="{y}" font-weight="bold">{escape(heading)} ({direction} is better)</text>')
        top = y + 6
        for label, ratio in ratios.items():
            y += ROW_HEIGHT
            colour = BETTER if (ratio >= 1 if higher_is_better else ratio <= 1) else WORSE
            shapes += [
                f'<text x="{LABEL_WIDTH - 8}" y="{y}" text-anchor="end">{escape(label)}</text>',
                f'<rect x="{LABEL_WIDTH}" y="{y - 13}" width="{ratio * unit:.0f}" height="16" fill="{colour}"/>',
                f'<text x="{LABEL_WIDTH + max(ratio, 1) * unit + 6:.0f}" y="{y}">{ratio:.2f}</text>',
            ]
        shapes.append(f'<path d="M{LABEL_WIDTH + unit:.0f} {top}V{y + 7}" stroke="#222" stroke-dasharray="3 2"/>')
    height = y + 16
    size = f'width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"'
    start = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="13" fill="#222">'
    return "\n".join([start, '<rect width="100%" height="100%" fill="#fff"/>', *shapes, "</svg>\n"])
