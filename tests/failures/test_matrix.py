"""The matrix: each way that work fails, for each kind of handler."""

from functools import partial

import pytest
import scenarios
from deployment import KINDS, WORKERS

OUTSIDE = [kind for kind in KINDS if kind != "embedded"]


def row(kinds, scenario, **arguments):
    return dict.fromkeys(kinds, partial(scenario, **arguments))


#: Each row has every column: a scenario, or the reason why the cell cannot occur.
MATRIX = {
    "error": row(KINDS, scenarios.failing_event, action="error"),
    "panic": row(KINDS, scenarios.failing_event, action="panic"),
    "hang": {
        **row(["embedded"], scenarios.hung_event, action="hang", command="release"),
        **row(OUTSIDE, scenarios.overdue_event, action="hang"),
    },
    "blocked_thread": {
        **row(["embedded"], scenarios.hung_event, action="block", command="release"),
        **row(WORKERS, scenarios.overdue_event, action="block"),
        "exec": "a program shares no thread with Evener, and is killed at its deadline, so this is its hang",
        "webhook": "a receiver shares no thread with Evener, which sees only a missing response, so this is its hang",
    },
    # A single worker has all the good events in flight beside the bad one.
    "crash": row(KINDS, scenarios.crashing_event, workers=1),
    "bad_place": row(KINDS, scenarios.bad_place),
    "slow_place": row(KINDS, scenarios.slow_place),
    "late_place": row(KINDS, scenarios.bad_place, is_late=True, deadline=scenarios.SHORT_DEADLINE),
    "outage": row(KINDS, scenarios.outage),
    "unavailable": {
        **row(KINDS, scenarios.outage, is_explicit=True),
        "exec": "a program has no verdict that means unavailable",
    },
    "overload": {
        **row(KINDS, scenarios.overload, is_explicit=True),
        **row(["exec"], scenarios.overload, is_explicit=False),
    },
}

#: A processor that states no options: its segments follow its processes, and their calls may overlap.
AUTOMATIC = {"segments": None, "concurrency": None}
#: Variations, for the kinds of handlers in which they take different paths.
EXTRAS = {
    "several_keys": row(["embedded", "python", "webhook"], scenarios.failing_event, action="error", count=3),
    "endless_retries": row(["exec", "rust"], scenarios.event_in_retries),
    "two_events_stop": row(["embedded", "exec", "python", "webhook"], scenarios.two_events_under_stop),
    "hang_pause": row(["embedded"], scenarios.hung_event, action="hang", command="pause"),
    "hang_skip": row(["embedded"], scenarios.hung_event, action="hang", command="skip-event"),
    "hang_edit": row(["embedded"], scenarios.hung_event, action="hang", command="edit"),
    "hang_deadline": row(["embedded"], scenarios.overdue_event, action="hang"),
    "crash_concurrent": row(["embedded", "exec", *WORKERS], scenarios.crashing_event, segments=1, concurrency=16),
    "crash_stop": row(["embedded"], scenarios.crashing_event_under_stop),
    "kill_owner": row(["embedded", "exec", "python"], scenarios.kills, kills_all=False),
    "kill_all": row(["embedded", "exec", "python"], scenarios.kills, kills_all=True),
    "kill_often": row(["embedded"], scenarios.repeated_kills),
    "exiting_place": row(["embedded", *WORKERS], scenarios.exiting_place),
    "bad_place_stop": row(["embedded", "exec", "python", "webhook"], scenarios.bad_place, on_error="stop"),
    "trials": row(["embedded", "python"], scenarios.trials),
    "last_place": row(["python"], scenarios.outage, workers=1),
    "outage_skip": row(["embedded", "python"], scenarios.outage, on_error="skip"),
    "outage_crash": row(["rust"], scenarios.crashing_workers),
    "error_automatic": row(KINDS, scenarios.failing_event, action="error", **AUTOMATIC),
    "crash_automatic": row(KINDS, scenarios.crashing_event, **AUTOMATIC),
    "bad_place_automatic": row(KINDS, scenarios.bad_place, **AUTOMATIC),
    "outage_automatic": row(KINDS, scenarios.outage, **AUTOMATIC),
    "overload_plain": row(["python"], scenarios.overload, is_explicit=False),
    "rate_limit": row(["embedded", *WORKERS], scenarios.rate_limit),
    "rate_limit_restart": row(["rust"], scenarios.rate_limit_after_restart),
    "two_bad_places": row(["embedded", "python"], scenarios.two_bad_places),
    "outage_slow_retries": row(["embedded"], scenarios.outage_with_slow_retries),
}

CELLS = [
    pytest.param(kind, scenario, id=f"{name}-{kind}")
    for name, columns in (MATRIX | EXTRAS).items()
    for kind, scenario in columns.items()
    if callable(scenario)
]


def test_each_cell_has_a_scenario_or_a_reason():
    assert [name for name, columns in MATRIX.items() if set(columns) != set(KINDS)] == []


@pytest.mark.parametrize(("kind", "scenario"), CELLS)
def test_cell(kind, scenario, outcomes):
    outcomes[kind, scenario].result()
