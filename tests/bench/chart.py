#!/usr/bin/env python3
"""Draws Tidelog's throughput as a multiple of Kafka's, from the samples of one run of compare.py.

Each bar is a ratio of medians. Loads and systems that were not sampled are left out.

  compare.py --cases headline
  chart.py target/bench/compare.json throughput.svg
"""

import argparse
import dataclasses
import itertools
import json
import math
import statistics
from collections.abc import Iterator
from html import escape
from pathlib import Path
from typing import Any

TITLE = "Tidelog's throughput as a multiple of Kafka's"
SUBTITLE = (
    "Tidelog syncs every record before it acknowledges it. Kafka by default does not."
)
LOADS = {
    "sustained": "Sustained, large batches",
    "sustained_compacted": "Sustained, compacted",
    "sustained_groups": "Sustained, three groups",
    "sustained_small": "Sustained, 16 KiB batches",
    "sustained_java": "Sustained, Java's defaults",
    "sustained_rf1": "Sustained, one replica",
    "produce1k": "Short burst, large batches",
    "small_batches": "Short burst, 16 KiB batches",
    "small_batches_java": "Short burst, Java's defaults",
    "produce100": "Short burst, 100 B records",
    "produce1k_zstd": "Short burst, zstd",
    "produce1k_tls": "Short burst, TLS",
    "produce1k_rf1": "Short burst, one replica",
    "sync_many": "64 synchronous producers",
    "sync_one": "One synchronous producer",
    "consume": "Consumer, from the cache",
    "share": "Share group",
}

# Lengths are in pixels.
WIDTH, MARGIN = 760, 20
PLOT_LEFT, PLOT_WIDTH, PLOT_TOP = 220, 480, 100
BAR_HEIGHT, BAR_STEP, LOAD_GAP = 14, 16, 12
LEGEND_STEP = 245
MAX_INTERVALS = 6
TEXT_COLOR, GRID_COLOR = "#1f2328", "#e4e7eb"


class SamplesError(Exception):
    """The samples cannot be drawn."""


@dataclasses.dataclass(frozen=True)
class Reference:
    """The throughput of the system `tidelog` is divided by that of the system `name`."""

    tidelog: str
    name: str
    legend: str
    color: str


REFERENCES = (
    Reference("tidelog", "kafka", "against Kafka with its defaults", "#1565c0"),
    Reference("tidelog", "kafka-fsync", "against Kafka with fsync", "#f0a43a"),
)

# The bars of each load, by the load's label.
Ratios = dict[str, dict[Reference, float]]


def median_rate(samples: dict[str, Any], system: str, load: str) -> float | None:
    """Records per second, or None if `load` was not sampled on `system`."""
    key = f"{load}.records"
    found = samples.get(system, {})
    if not isinstance(found, dict):
        raise SamplesError(f"the samples of {system} are not a JSON object")
    if key not in found:
        return None
    rates = found[key]
    if not isinstance(rates, list) or not rates or not all(map(is_rate, rates)):
        raise SamplesError(f"{key} of {system} is not a list of positive numbers")
    return float(statistics.median(rates))


def is_rate(value: object) -> bool:
    return isinstance(value, int | float) and 0 < value < math.inf


def ratios_of(content: object) -> Ratios:
    """Raises SamplesError unless `content` is a file of compare.py with at least one ratio."""
    samples = content.get("samples") if isinstance(content, dict) else None
    if not isinstance(samples, dict):
        raise SamplesError('it has no "samples" object; name a file of compare.py')
    ratios: Ratios = {}
    for (load, label), reference in itertools.product(LOADS.items(), REFERENCES):
        ours = median_rate(samples, reference.tidelog, load)
        theirs = median_rate(samples, reference.name, load)
        if ours and theirs:
            ratios.setdefault(label, {})[reference] = ours / theirs
    if not ratios:
        raise SamplesError(
            "none of the chart's loads was sampled on both Tidelog and Kafka; "
            "run compare.py --cases headline"
        )
    return ratios


def multiple(ratio: float) -> str:
    """Two significant digits, as in the table of compare.py, but without an exponent."""
    decimals = 2 if ratio < 0.995 else 1 if ratio < 9.95 else 0
    return f"{ratio:.{decimals}f}×"


def text(x: float, y: float, words: str, attributes: str = "") -> str:
    """`y` is the middle of the line."""
    return f'<text x="{x:.1f}" y="{y:.1f}" dy="0.35em"{attributes}>{escape(words, quote=False)}</text>'


def box(x: float, y: float, width: float, height: float, color: str) -> str:
    return f'<rect x="{x:.1f}" y="{y:.1f}" width="{width:.1f}" height="{height:.1f}" fill="{color}"/>'


def legend(ratios: Ratios) -> Iterator[str]:
    sampled = [r for r in REFERENCES if any(r in bars for bars in ratios.values())]
    y = PLOT_TOP - 24
    for index, reference in enumerate(sampled):
        x = MARGIN + index * LEGEND_STEP
        yield box(x, y - BAR_HEIGHT / 2, BAR_HEIGHT, BAR_HEIGHT, reference.color)
        yield text(x + BAR_HEIGHT + 6, y, reference.legend)


def axis(end: float, bottom: float) -> Iterator[str]:
    """Grid lines at round multiples up to `end`."""
    steps = (digit * 10**power for power in itertools.count() for digit in (1, 2, 5))
    step = next(step for step in steps if end / step <= MAX_INTERVALS)
    for tick in range(0, int(end) + 1, step):
        if tick != 1:
            x = PLOT_LEFT + tick / end * PLOT_WIDTH
            yield box(x - 0.5, PLOT_TOP, 1, bottom - PLOT_TOP, GRID_COLOR)
            # On a long axis, the label of 0 would touch that of the line at 1.
            if tick or step == 1:
                yield text(x, bottom + 12, f"{tick}×", ' text-anchor="middle"')


def draw(ratios: Ratios) -> str:
    end = max(1.0, *(ratio for bars in ratios.values() for ratio in bars.values()))
    unit = PLOT_WIDTH / end
    shapes, labels = [], []
    y = PLOT_TOP + LOAD_GAP / 2
    for label, bars in ratios.items():
        middle = y + ((len(bars) - 1) * BAR_STEP + BAR_HEIGHT) / 2
        labels.append(text(PLOT_LEFT - 10, middle, label, ' text-anchor="end"'))
        for reference, ratio in bars.items():
            shapes.append(box(PLOT_LEFT, y, ratio * unit, BAR_HEIGHT, reference.color))
            x, value = PLOT_LEFT + ratio * unit + 2, multiple(ratio)
            # The background keeps lines from crossing the number.
            labels.append(box(x, y, 8 * len(value) + 2, BAR_HEIGHT, "#fff"))
            labels.append(text(x + 3, y + BAR_HEIGHT / 2, value, ' font-size="12"'))
            y += BAR_STEP
        y += LOAD_GAP
    bottom = y - LOAD_GAP / 2
    height = round(bottom + 16 + MARGIN)
    parity = PLOT_LEFT + unit
    root = (
        f'<svg xmlns="http://www.w3.org/2000/svg" role="img" width="{WIDTH}" height="{height}" '
        f'viewBox="0 0 {WIDTH} {height}" font-family="Helvetica, Arial, sans-serif" font-size="13" '
        f'fill="{TEXT_COLOR}">'
    )
    elements = [
        root,
        f"<title>{escape(TITLE, quote=False)}</title>",
        box(0, 0, WIDTH, height, "#fff"),
        text(MARGIN, MARGIN + 8, TITLE, ' font-size="17" font-weight="bold"'),
        text(MARGIN, MARGIN + 30, SUBTITLE),
        *legend(ratios),
        *axis(end, bottom),
        *shapes,
        box(parity - 0.75, PLOT_TOP, 1.5, bottom - PLOT_TOP, TEXT_COLOR),
        text(parity, bottom + 12, "1×", ' text-anchor="middle" font-weight="bold"'),
        *labels,
        "</svg>",
    ]
    return "\n".join(elements) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "samples", type=Path, metavar="SAMPLES.json", help="written by compare.py"
    )
    parser.add_argument("out", type=Path, metavar="OUT.svg", help="the chart to write")
    arguments = parser.parse_args()
    if arguments.out.suffix != ".svg":
        parser.error(f"the chart's name must end in .svg, but is {arguments.out}")
    try:
        ratios = ratios_of(json.loads(arguments.samples.read_bytes()))
    except OSError as error:
        parser.error(f"cannot read {arguments.samples}: {error.strerror}")
    except (json.JSONDecodeError, UnicodeDecodeError) as error:
        parser.error(f"{arguments.samples} is not JSON: {error}")
    except SamplesError as error:
        parser.error(f"cannot draw {arguments.samples}: {error}")
    try:
        arguments.out.write_text(draw(ratios), encoding="utf-8")
    except OSError as error:
        parser.error(f"cannot write {arguments.out}: {error.strerror}")


if __name__ == "__main__":
    main()
