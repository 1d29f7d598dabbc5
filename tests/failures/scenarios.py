"""The rows of the matrix. Each scenario starts its cell, causes a failure, repairs it, and checks the recovery."""

import time

from cell import EVENT_CODES, KEYS
from deployment import WORKERS
from limit import limited_service

CAUSE = "planned failure"
FEW_ATTEMPTS = {"first": "200ms", "max": "400ms", "attempts": 3}
#: A deadline that good calls meet on a busy machine.
SHORT_DEADLINE = "3000ms"
FOREVER_MS = 3_600_000
#: The times that the product promises, in seconds.
HUNG_AFTER, EJECTED_WITHIN, FIRST_TRIAL_AFTER, TRIAL_DELAY_MAX = 30, 30, 10, 120
#: The most crashes of nodes that one event may cause.
CRASHES_MAX = 6
#: An event that was in flight at two crashes waits for this time without one.
QUIET_TIME = 10
#: The longest time from an event's first crash to its finding: two quiet times, and the restarts.
CRASH_FOUND_WITHIN = 90
#: The calls that a limited service takes in a second.
LIMIT = 30
#: If an event is at fault, neither a place nor an outage is blamed.
NOT_THE_EVENT = ["place-failing", "outage"]


def number(value):
    return rf"\b{value}\b"


def plain_error(cell):
    """Returns the action that fails without a verdict. In these languages, that is an uncaught exception."""
    return "panic" if cell.kind in ("python", "typescript") else "error"


def victim(cell):
    """Returns the name of a place. If there are several, it is not the node that answers the requests."""
    return cell.cluster.places()[-1].name


def bad_keys(cell, count=1):
    """Returns keys of one place, of which the first shares its segment with the most good keys."""
    keys = [key for key in KEYS if cell.place_of[key] == victim(cell)] or KEYS
    segments = list(cell.segment_of.values())
    return sorted(keys, key=lambda key: -segments.count(cell.segment_of[key]))[:count]


def keys_outside(cell, *bad):
    """Returns the keys that share no segment with these."""
    return [key for key in KEYS if cell.segment_of[key] not in {cell.segment_of[it] for it in bad}]


def watch(cell, **fields):
    """Returns a condition that holds once the journal has a further line with these values."""
    count = len(cell.journal.lines(**fields))
    return lambda: len(cell.journal.lines(**fields)) > count


def expect_failing(cell, state, bad, **fields):
    """Expects that only the segment workers of these keys are in trouble, each with one of them and an error."""

    def names_them(_, workers):
        troubled = [it for it in workers if it["severity"] != "ok"]
        return {it["segment"] for it in troubled} == {cell.segment_of[key] for key in bad} and all(
            it["state"] == state
            and it["failing"]["key"] in bad
            and it["last_error"]["text"]
            and all(check(it["failing"][name]) for name, check in fields.items())
            for it in troubled
        )

    cell.expect_actors(f"{bad} are {state}", names_them)


def failing_places(coordinators):
    """Returns the nodes and the remote workers that the coordinators blame."""
    ejected = {it["node"] for it in coordinators if it["state"] == "ejected" and it["last_error"]}
    return ejected | {name for it in coordinators for name in it["failing_workers"]}


def only_these_die(cell, bad, code="dead-sequences", **texts):
    """Checks that these sequences die, that all others go on, and that a retry after the repair handles them."""
    good = [key for key in KEYS if key not in bad]
    with cell.load(good):
        cell.wait(f"{bad} are dead", lambda: cell.dead() == {*bad})
    deliveries = [watch(cell, key=key, what="begin") for key in bad]
    cell.append(*KEYS)
    cell.wait_handled(good)
    cell.expect([code], "event", **texts)
    expect_failing(cell, "dead", bad, retry_in_ms=lambda wait: wait is None)
    assert not any(has_begun() for has_begun in deliveries), "a dead sequence is delivered"
    cell.repair()
    cell.command("dead-letters/retry", all=True)
    cell.check_recovery()


def failing_event(cell, action, count=1, **shape):
    cell.start(retry=FEW_ATTEMPTS, **shape)
    bad = bad_keys(cell, count)
    cell.may_die, cell.forbidden, cell.keeps_shares = bad, [*NOT_THE_EVENT, "worker-hung"], True
    cell.set({key: [action, 0] for key in bad})
    cell.append(*KEYS)
    only_these_die(cell, bad)


def event_in_retries(cell):
    cell.start(retry={**FEW_ATTEMPTS, "attempts": 1000}, settings=["--lag-max", "5s"])
    [bad] = bad_keys(cell)
    cell.forbidden, cell.keeps_shares = NOT_THE_EVENT, True
    cell.set({bad: ["error", 0]})
    cell.append(*KEYS)
    cell.wait_handled([key for key in KEYS if key != bad])
    # Without other events, the bad one is all that its place handles, which still says nothing about the place.
    cell.observe(EJECTED_WITHIN)
    cell.expect(["sequences-failing"], "event")
    expect_failing(cell, "retrying", [bad], attempts=lambda count: count > 3, backoff_ms=lambda wait: wait > 300)
    cell.repair()
    cell.check_recovery()


def overdue_event(cell, action):
    cell.start(retry=FEW_ATTEMPTS, deadline=SHORT_DEADLINE)
    bad = bad_keys(cell)
    cell.may_die, cell.forbidden = bad, NOT_THE_EVENT
    # Nothing can cancel a blocked thread. If it never returned, a few attempts would use up all workers.
    cell.set({bad[0]: [action, 7000 if action == "block" else FOREVER_MS]})
    cell.append(*KEYS)
    only_these_die(cell, bad)


def hung_event(cell, action, command):
    """An embedded handler without a deadline does not return, until an operator runs `command`."""
    cell.start(retry=FEW_ATTEMPTS, deadline="none")
    [bad] = bad_keys(cell)
    segment, node = cell.segment_of[bad], cell.place_of[bad]
    cell.forbidden, cell.keeps_shares = NOT_THE_EVENT, True
    cell.set({bad: [action, FOREVER_MS]})
    began, position = time.monotonic(), cell.append(bad)
    cell.append(*KEYS)
    cell.wait_handled(keys_outside(cell, bad))
    names = [number(position), number(segment), node]
    cell.expect(["handler-hung"], "event", HUNG_AFTER + 10, message=names, detail=[bad])
    assert time.monotonic() - began >= HUNG_AFTER - 1, "the handler is reported too early"
    assert len(cell.journal.lines(position=position)) == 1, "the call was cancelled or repeated"

    def hung_calls(workers):
        calls = [(it["node"], it["current"]) for it in workers if it["state"] == "hung" and it["current"]]
        return [(at, call["position"], call["key"], call["elapsed_ms"] >= HUNG_AFTER * 1000) for at, call in calls]

    cell.expect_actors(f"{bad} hangs", lambda _, workers: hung_calls(workers) == [(node, position, bad, True)])

    cell.keeps_shares, cell.may_die = False, [bad] if command == "edit" else []
    fields = {"release": {"segment": segment}, "skip-event": {"segment": segment, "position": position}}
    fields |= {"pause": {}, "edit": {"deadline": SHORT_DEADLINE}}
    cell.command(command, **fields[command])
    if action == "hang":
        cell.wait(f"{command} cancels the call", lambda: cell.journal.lines(position=position, what="cancelled"))
    if command == "edit":
        only_these_die(cell, [bad])
        return
    if command == "release":
        cell.wait("the segment has another owner", lambda: cell.segments()[segment]["owner"] not in (node, None))
    elif command == "pause":
        cell.wait("all segments are paused", lambda: {it["state"] for it in cell.segments().values()} == {"paused"})
    else:
        cell.wait("the segment has passed the event", lambda: cell.segments()[segment]["token"] > position)
    cell.repair()
    if command == "pause":
        cell.command("resume")
    cell.check_recovery(skipped=[position] if command == "skip-event" else [])


def crash_among_slow_events(cell):
    """Appends an event that ends its process while ten good ones run, and returns its key and position."""
    [bad] = bad_keys(cell)
    slow = [key for key in KEYS if key != bad][:10]
    cell.forbidden = NOT_THE_EVENT
    if cell.kind == "embedded":
        cell.may_crash, cell.crashes_max = cell.cluster.nodes, CRASHES_MAX
    else:
        cell.may_crash = [cell.cluster.receiver] if cell.kind == "webhook" else cell.cluster.workers
    cell.set({bad: ["crash", 400], **{key: ["ok", 1500] for key in slow}})
    position = cell.append(bad, *slow, *slow)
    return bad, position


def crashing_event(cell, **shape):
    cell.start(retry={**FEW_ATTEMPTS, "attempts": 2}, **shape)
    bad, position = crash_among_slow_events(cell)
    cell.may_die = [bad]
    if cell.kind == "embedded":
        only_these_die(cell, [bad], "event-crashes", message=[number(position)])
    else:
        only_these_die(cell, [bad])


def crashing_event_under_stop(cell):
    cell.start(retry=FEW_ATTEMPTS, on_error="stop")
    bad, position = crash_among_slow_events(cell)
    segment = cell.segment_of[bad]
    wait_stalled(cell, segment, position)
    cell.wait_handled(keys_outside(cell, bad))
    cell.expect(["event-crashes"], "event", CRASH_FOUND_WITHIN, message=[number(position)])
    cell.observe(10)
    cell.command("skip-event", segment=segment, position=position)
    # An attempt that was under way at the skip would succeed after the repair.
    cell.observe(2)
    cell.repair()
    cell.check_recovery(skipped=[position])


def two_events_under_stop(cell):
    cell.start(retry=FEW_ATTEMPTS, on_error="stop")
    [first] = bad_keys(cell)
    bad = [first, keys_outside(cell, first)[0]]
    cell.forbidden = NOT_THE_EVENT
    cell.set({key: [plain_error(cell), 0] for key in bad})
    stalls = [(cell.segment_of[key], cell.append(key)) for key in bad]
    with cell.load():
        cell.observe(15)
    cell.wait_handled(keys_outside(cell, *bad))
    for segment, position in stalls:
        wait_stalled(cell, segment, position)
        skip = f"skip-event steps --segment {segment} --position {number(position)}"
        cell.expect(["segments-stalled"], "event", last_resort=[skip])
    expect_failing(cell, "stalled", bad, position=lambda at: at in [position for _, position in stalls])
    segment, position = stalls[0]
    cell.command("skip-event", segment=segment, position=position)
    # An attempt that was under way at the skip would succeed after the repair.
    cell.append(first)
    cell.wait("a later event stalls", lambda: (cell.segments()[segment].get("waits_with") or 0) > position)
    cell.repair()
    cell.check_recovery(skipped=[position])


def wait_stalled(cell, segment, position):
    cell.wait(f"segment {segment} stalls at {position}", lambda: cell.segments()[segment].get("waits_with") == position)


def wait_ejected(cell, place):
    cell.wait(f"{place} owns no segment", lambda: cell.cluster.shares()[place] == 0, within=EJECTED_WITHIN)


def bad_place(cell, is_late=False, **declaration):
    cell.start(**declaration)
    place = victim(cell)
    cell.forbidden = ["outage"]
    if is_late:
        rule, codes, detail = ["hang", FOREVER_MS], ["place-failing", "worker-hung"], []
    elif cell.kind == "webhook":
        # The receiver closes each connection of this node without a response.
        rule, codes, detail = ["panic", 0], ["place-failing"], ["."]
    else:
        rule, codes, detail = [plain_error(cell), 0], ["place-failing"], [CAUSE]
    cell.set({place: rule})
    with cell.load():
        wait_ejected(cell, place)
        cell.expect(codes, "place", message=[] if is_late and cell.kind in WORKERS else [place], detail=detail)
        cell.expect_actors(f"{place} fails", lambda of, _: failing_places(of) == {place}, within=EJECTED_WITHIN)
        cell.wait_handled()
        check_return(cell, place)
    cell.check_recovery()


def two_bad_places(cell):
    cell.start()
    places = [it.name for it in cell.cluster.places()[1:]]
    cell.set({place: [plain_error(cell), 0] for place in places})
    with cell.load():
        for place in places:
            wait_ejected(cell, place)
            cell.expect(["place-failing"], "place", message=[place])
        cell.wait_handled()
    cell.repair()
    cell.check_recovery()


def count_calls(cell, seconds):
    """Returns the calls per second that begin in this time, and those that succeed."""

    def counts():
        lines = cell.journal.lines()
        return time.monotonic(), [sum(line["what"] == what for line in lines) for what in ("begin", "end")]

    began, before = counts()
    cell.observe(seconds)
    ended, after = counts()
    return [(last - first) / (ended - began) for first, last in zip(before, after, strict=True)]


def overload(cell, is_explicit):
    """The handler's service takes `LIMIT` calls a second, and the processor has a backlog."""
    cell.start(segments=None, concurrency=None, retry=FEW_ATTEMPTS)
    cell.forbidden = ["place-failing", "dead-sequences", *(["segments-stalled", "outage"] if is_explicit else [])]
    with limited_service(LIMIT) as port:
        cell.set({"*": [f"{'unavailable' if is_explicit else 'error'}-above-limit", 0], "limit": port})
        cell.append(*(f"backlog-{number}" for number in range(LIMIT * 50)))
        cell.observe(15)
        calls, successes = count_calls(cell, 20)
        print(f"{cell.kind}: {successes:.1f} of {calls:.1f} calls a second succeed")
        if is_explicit:
            assert successes >= 0.85 * LIMIT and successes >= 0.8 * calls, f"{successes} of {calls} succeed"
            cell.expect_actors("it is limited", lambda of, _: any(it["state"] == "limited" for it in of))
        cell.repair()
        cell.check_recovery()


def rate_limit(cell):
    """The program declares a limit, and some of the calls are retries."""
    cell.cluster.variables["FAILURES_RATE_LIMIT"] = str(LIMIT)
    cell.start(segments=None, concurrency=None, retry={"first": "1000ms", "max": "1000ms", "attempts": 1000})
    cell.set({key: [plain_error(cell), 0] for key in KEYS[:4]})
    cell.append(*KEYS[:4], *(f"backlog-{number}" for number in range(LIMIT * 20)))
    cell.observe(3)
    calls, successes = count_calls(cell, 15)
    assert 0.85 * LIMIT <= calls <= 1.05 * LIMIT and successes < calls, f"{successes} of {calls} succeed"
    cell.repair()
    cell.check_recovery()


def rate_limit_after_restart(cell):
    """Every segment has an event that waits for the only worker, which declares a limit."""
    rate = 4
    cell.cluster.variables["FAILURES_RATE_LIMIT"] = str(rate)
    cell.start(segments=None, concurrency=None, workers=1)
    [worker] = cell.cluster.workers
    worker.kill()
    first = cell.append(*KEYS)
    cell.observe(1)
    started = time.monotonic()
    worker.start()

    def calls():
        count = sum(line["position"] >= first for line in cell.journal.lines(what="begin"))
        # Each node may begin with a call, and again when a segment's move changes its part of the limit.
        margin = 2 * len(cell.cluster.nodes)
        assert count <= rate * (time.monotonic() - started) + margin, f"{count} calls at once"
        return count

    cell.wait("the events are handled", lambda: calls() >= len(KEYS))
    cell.check_recovery()


def exiting_place(cell):
    """One worker or node exits at every call, and its supervisor restarts it."""
    cell.start()
    place = victim(cell)
    cell.forbidden, cell.may_crash = ["outage"], cell.cluster.places()[-1:]
    cell.set({place: ["crash", 0]})
    with cell.load():
        # Its restarts take time too.
        cell.expect(["place-failing"], "place", 2 * EJECTED_WITHIN, message=[place], detail=["ended"])
        wait_ejected(cell, place)
        cell.wait_handled()
        check_return(cell, place)
    cell.check_recovery()


def check_return(cell, place):
    """Repairs a place, and checks that it returns for good. Needs a load."""
    has_handled = watch(cell, place=place, what="end")
    cell.repair()
    cell.wait(f"{place} handles an event again", has_handled, within=TRIAL_DELAY_MAX + 30)
    cell.wait(f"{place} has its share again", lambda: cell.cluster.shares()[place] >= 2)
    cell.observe(5, until=lambda: cell.cluster.shares()[place] == 0)
    assert cell.cluster.shares()[place] > 0, f"{place} has lost its segments after a success"


def trials(cell):
    cell.start()
    place = victim(cell)
    cell.forbidden = ["outage"]
    cell.set({place: [plain_error(cell), 0]})
    with cell.load():
        # An ejection is noticed late, so its time counts from the last moment at which it had not begun.
        before = time.monotonic()
        for delay in (FIRST_TRIAL_AFTER, 2 * FIRST_TRIAL_AFTER):
            wait_ejected(cell, place)
            # Its last calls end meanwhile. The journal then shows a trial even if that is shorter than a poll.
            cell.observe(2)
            has_begun, polls = watch(cell, place=place, what="begin"), [time.monotonic()]

            def is_on_trial(has_begun=has_begun, polls=polls):
                now = time.monotonic()
                return has_begun() or polls.append(now)

            cell.wait(f"{place} gets a trial", is_on_trial, within=delay + 15)
            assert time.monotonic() - before > delay, f"the trial comes before {delay} s"
            before = polls[-1]
        check_return(cell, place)
    cell.check_recovery()


def slow_place(cell):
    cell.start(deadline="20000ms")
    place = victim(cell)
    cell.forbidden, cell.keeps_shares = [*NOT_THE_EVENT, *EVENT_CODES, "worker-hung", "segments-stalled"], True
    cell.set({place: ["ok", 1500]})
    has_handled = watch(cell, place=place, what="end")
    with cell.load():
        cell.observe(EJECTED_WITHIN)

        def slow_places(workers):
            return {it["remote_worker"] or it["node"] for it in workers if (it["rates"]["duration_ms"] or 0) > 1400}

        cell.expect_actors(f"{place} is slow", lambda _, workers: slow_places(workers) == {place}, EJECTED_WITHIN)
    assert has_handled(), f"{place} has handled no slow event"
    cell.repair()
    cell.check_recovery()


def outage(cell, is_explicit=False, **shape):
    cell.start(retry=FEW_ATTEMPTS, **shape)
    # The first sequences may use up their attempts before the failure is known to be common.
    cell.forbidden, cell.keeps_shares, cell.may_die = ["place-failing"], not is_explicit, [] if is_explicit else KEYS
    is_unreachable = is_explicit and cell.kind == "webhook"
    if is_unreachable:
        cell.cluster.receiver.kill()
    else:
        cell.set({"*": ["unavailable" if is_explicit else plain_error(cell), 0]})
    with cell.load():
        cell.observe(12)
    if is_explicit:
        cell.expect(["outage", "segments-stalled"], "outage")
    else:
        cell.expect(["outage"], "outage", detail=["500" if cell.kind == "webhook" else CAUSE])

    def shows_outage(coordinators, _):
        states = ["outage", "stalled"] if is_explicit else ["outage"]
        return any(it["state"] in states and it["last_error"] for it in coordinators)

    cell.expect_actors("every call fails", shows_outage)
    cell.repair()
    if is_unreachable:
        cell.cluster.receiver.start()
    skipped = []
    if shape.get("on_error") == "skip":
        # A skip is final, and the first four failures are no outage yet.
        cell.wait_caught_up()
        skipped = [at for at in sorted(cell.events)[len(KEYS) :][:4] if not cell.journal.lines(position=at, what="end")]
    cell.check_recovery(skipped)


def crashing_workers(cell):
    """Every call ends its worker."""
    cell.start(retry=FEW_ATTEMPTS)
    cell.may_crash, cell.may_die = cell.cluster.workers, KEYS
    cell.set({"*": ["crash", 0]})
    with cell.load():
        cell.expect(["outage"], "outage", within=EJECTED_WITHIN)
        cell.observe(10)
    cell.repair()
    cell.check_recovery()


def outage_with_slow_retries(cell):
    """Only one place has a segment, and no retry shows that the others would fail too."""
    cell.start(segments=1, retry={"first": "20000ms", "max": "20000ms", "attempts": 10})
    cell.forbidden = ["place-failing"]
    cell.set({"*": [plain_error(cell), 0]})
    with cell.load(KEYS[:16]):
        cell.expect(["outage"], "outage")
        cell.observe(10)
    cell.repair()
    cell.check_recovery()


def kills(cell, kills_all):
    """Kills the place that runs a good, slow event, or all nodes at once."""
    cell.start(retry=FEW_ATTEMPTS)
    [key] = bad_keys(cell)
    cell.forbidden = ["place-failing", "event-crashes", "dead-sequences"]
    cell.set({key: ["ok", FOREVER_MS]})
    position = cell.append(key, *KEYS)
    [call, *_] = cell.wait("the event runs", lambda: cell.journal.lines(position=position))
    killed = cell.cluster.nodes if kills_all else [it for it in cell.cluster.places() if it.name == call["place"]]
    for service in killed:
        service.kill()
    for service in killed:
        service.start()
    cell.wait("the event runs again", lambda: len(cell.journal.lines(position=position, what="begin")) > 1)
    cell.repair()
    cell.check_recovery()


def repeated_kills(cell):
    """Kills each node that begins a good, slow event, for as long as that happens in quick succession."""
    cell.start(retry=FEW_ATTEMPTS)
    [key] = bad_keys(cell)
    cell.forbidden = ["place-failing", "event-crashes", "dead-sequences"]
    cell.set({key: ["ok", FOREVER_MS]})
    position = cell.append(key, *KEYS)

    def calls():
        return cell.journal.lines(position=position, what="begin")

    for count in range(CRASHES_MAX):
        cell.observe(QUIET_TIME, until=lambda count=count: len(calls()) > count)
        if len(calls()) == count:
            break
        [service] = [it for it in cell.cluster.nodes if it.name == calls()[-1]["place"]]
        service.kill()
        service.start()
    assert len(calls()) >= 3, "the event was not repeated"
    cell.repair()
    cell.check_recovery()
