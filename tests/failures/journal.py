"""What the handlers have done, and the oracle for it."""

import json


class Journal:
    def __init__(self, path):
        self._path = path
        path.touch()

    def lines(self, **fields):
        """Returns the complete lines that have these values."""
        lines = map(json.loads, self._path.read_text().split("\n")[:-1])
        return [line for line in lines if fields.items() <= line.items()]


def violations(events, lines, skipped=()):
    """Describes each event that is lost, or begins before the previous one of its key is handled."""
    previous, last = {}, {}
    for position, key in sorted(events.items()):
        previous[position] = last.get(key)
        if position not in skipped:
            last[key] = position
    handled, found = set(), []
    for line in lines:
        position = line["position"]
        if line["what"] == "end":
            handled.add(position)
        elif line["what"] == "begin" and previous[position] is not None and previous[position] not in handled:
            found.append(f"{position} began before {previous[position]} was handled")
    lost = [f"{position} is lost" for position in sorted(events.keys() - handled - {*skipped})]
    return lost + found + [f"{position} was skipped, but is handled" for position in skipped if position in handled]
