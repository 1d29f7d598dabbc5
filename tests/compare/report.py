"""The results as a Markdown table and as an SVG chart."""

import math
from dataclasses import dataclass, field
from html import escape
from statistics import median


@dataclass
class Line:
    """One measure, with its value in each round. Its name ends with its unit."""

    name: str
    peer: str
    our_durability: str
    their_durability: str
    ours: list[float] = field(default_factory=list)
    theirs: list[float] = field(default_factory=list)

    def ratios(self) -> list[float]:
        """Returns the ratio in each round; above 1, Evener is ahead."""
        is_time = self.name.endswith("(ms)")
        return [b / a if is_time else a / b for a, b in zip(self.ours, self.theirs, strict=True)]


def figure(value: float, digits: int = 3) -> str:
    rounded = float(f"{value:.{digits}g}")
    return f"{rounded:,.0f}" if rounded >= 100 else f"{rounded:g}"


def table(lines: list[Line]) -> str:
    rows = [
        "| Peer | Measure | Evener | Its durability | The peer | Its durability | Ratio | Range |",
        "|---|---|--:|---|--:|---|--:|--:|",
    ]
    for line in lines:
        middle, low, high = (figure(pick(line.ratios()), 2) for pick in (median, min, max))
        rows.append(
            f"| {line.peer} | {line.name} | {figure(median(line.ours))} | {line.our_durability} "
            f"| {figure(median(line.theirs))} | {line.their_durability} | {middle} | {low} to {high} |"
        )
    return "\n".join(rows)


def without_unit(name: str) -> str:
    """Labels a ratio: a rate keeps the name of what it counts, and a time loses its unit."""
    return name.removesuffix(" (ms)").replace("/s)", ")")


def chart(lines: list[Line]) -> str:
    """Draws each ratio as a bar on a logarithmic axis, with its range as a line."""
    powers = [math.log10(ratio) for line in lines for ratio in line.ratios()]
    low, high = math.floor(min([-1, *powers])), math.ceil(max([1, *powers]))

    def x(ratio: float) -> int:
        return round(440 + 420 * (math.log10(ratio) - low) / (high - low))

    def text(left: int, top: int, content: str, attributes: str = "") -> str:
        return f'<text x="{left}" y="{top}" {attributes}>{escape(content)}</text>'

    title = "How many times as fast Evener is as each peer. A bar is the median of the runs, and a line their range."
    shapes = [text(10, 20, title, 'font-size="15"')]
    y, heading = 44, ""
    for line in lines:
        if heading != (heading := f"{line.peer}: {line.their_durability}"):
            y += 28
            shapes.append(text(10, y, heading, 'font-weight="bold"'))
        y += 18
        ratios = line.ratios()
        ratio = median(ratios)
        colour = "#3b82c4" if ratio >= 1 else "#e08a3c"
        shapes += [
            text(20, y, without_unit(line.name)),
            f'<path d="M{x(1)} {y - 4}H{x(ratio)}" stroke="{colour}" stroke-width="12"/>',
            f'<path d="M{x(min(ratios))} {y - 4}H{x(max(ratios))}" stroke="black"/>',
            text(x(max(1, *ratios)) + 5, y, figure(ratio, 2) + "\N{MULTIPLICATION SIGN}"),
        ]
    for tick in (10.0**power for power in range(low, high + 1)):
        shapes.insert(0, f'<path d="M{x(tick)} 50V{y + 8}" stroke="{"#555" if tick == 1 else "#ddd"}"/>')
        shapes.append(text(x(tick), 44, figure(tick), 'text-anchor="middle"'))
    head = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 910 {y + 16}"'
    head += ' font-family="sans-serif" font-size="12">'
    return "\n".join([head, '<rect width="100%" height="100%" fill="white"/>', *shapes, "</svg>\n"])
