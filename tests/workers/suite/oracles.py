"""The oracles. Each yields the violations of one rule, as text.

`events` and `rows` are lists of a position, a key and a number. `calls` are in the order in which they began.
"""

from collections import Counter, defaultdict
from itertools import pairwise

#: The most events that share a transaction without a batch handler.
SHARED_EVENTS_MAX = 64
#: After about this time, the calls of such a transaction are rolled back and repeated.
SHARED_CALLS_US_MAX = 1_900_000


def projection(events, rows, optional=()):
    """The table has one row for each event, and the rows of a key were inserted in the order of its events.

    The events at the `optional` positions have at most one row, at any place.
    """
    extra = Counter(row for row in rows if row[0] in optional)
    yield from (f"the table has {row} {count} times" for row, count in extra.items() if count > 1)
    events, rows = ([it for it in items if it[0] not in optional] for items in (events, rows))
    expected, found = Counter(events), Counter(rows)
    yield from (f"the table lacks {event}" for event in expected - found)
    yield from (f"the table has {row} {found[row]} times, not {expected[row]}" for row in found - expected)
    for of_key in _grouped(rows, lambda row: row[1]):
        yield from (f"the table has {row} before {later}" for row, later in pairwise(of_key) if row > later)


def order(events, calls, is_batched, shares=False):
    """Each event is handled, after the previous one of its key. Under one epoch a key neither skips nor goes back."""
    previous = {}
    for of_key in _grouped(events, lambda event: event[1]):
        previous |= {later[0]: event[0] for event, later in pairwise(of_key)}
    handled = {call.position for call in calls if call.succeeded}
    yield from (f"no handler has finished {event}" for event in events if event[0] not in handled)

    for of_key in _grouped(calls, lambda call: call.key):
        at_position, last_of_epoch = defaultdict(list), {}
        for call in of_key:
            last = last_of_epoch.get(call.epoch)
            # Only a batch or a shared transaction that has failed may go back, and the first call of an epoch.
            if last and call.position < last.position and not is_batched:
                if not (shares and any(last in _sharing(it, calls) for it in at_position[call.position][-1:])):
                    yield f"{call} goes back behind {last}"
            elif call.position in previous and not (last and call.position <= last.position):
                before = [it for it in at_position[previous[call.position]] if not last or it.epoch == call.epoch]
                if not any(_precedes(it, call) or (is_batched and _share_batch(it, call)) for it in before):
                    yield f"{call} began before position {previous[call.position]} was handled"
            at_position[call.position].append(call)
            last_of_epoch[call.epoch] = call


def overlaps(calls, is_batched, has_checkpoint):
    """Two attempts of one sequence never run at the same time under one epoch, or in one worker."""
    for of_key in _grouped(calls, lambda call: call.key):
        running = []
        for call in of_key:
            running = [other for other in running if other.ended is None or other.ended > call.began]
            for other in running:
                is_fenced = other.epoch != call.epoch and other.worker != call.worker
                if not is_fenced and not (is_batched and _share_batch(other, call)):
                    yield f"{call} began while {other} ran"
            # A call without an end still runs, unless its database may have failed or its worker was killed. Only
            # workers with a checkpoint are killed.
            if call.ended is not None or not has_checkpoint:
                running.append(call)


def fenced(calls):
    """Returns the successful calls whose writes a fence by epoch admits, in the order of their ends."""
    admitted, epochs = [], {}
    for call in sorted((call for call in calls if call.succeeded), key=lambda call: call.ended):
        if call.epoch >= epochs.get(call.key, 0):
            epochs[call.key] = call.epoch
            admitted.append(call)
    return admitted


def repeats(calls, faults, failing, has_checkpoint, shares=False):
    """A delivery repeats only next to a kill, a freeze or a missed deadline, or once for a reset.

    `failing` has the positions of the events whose failure is planned, and may be followed by a repeat, too. With
    `shares`, a call also repeats with the others of its transaction.
    """
    of_key = {group[0].key: group for group in _grouped(calls, lambda call: call.key)}
    # A worker that wakes up may begin a stale delivery after its repetition, so the epoch decides which is the first.
    by_epoch = sorted(calls, key=lambda call: call.epoch)
    pairs = [pair for group in _grouped(by_epoch, lambda call: call.position) for pair in pairwise(group)]
    # A missed deadline ends the claim of a segment, and with it the other calls under that claim.
    lost_claims = {(call.segment, call.epoch) for call in calls if _may_be_overdue(call, call.ended_us)}
    # So does a worker that is killed during a call, while another worker may have a retry under that claim.
    killed = {fault.target for fault in faults if fault.kind == "kill"}
    lost_claims |= {(call.segment, call.epoch) for call in calls if call.ended is None and call.worker in killed}
    slow = [it for it, again in pairs if _is_repeat(again, it) and again.began_us - it.began_us > SHARED_CALLS_US_MAX]
    rolled_back = [call for first in slow if shares for call in _sharing(first, calls)]
    unexplained, used_resets = [], set()
    for first, again in pairs:
        together = _sharing(first, calls) if shares else [first]
        # The node sends the next transaction of a key only after a commit, and then no fault may repeat the event.
        following = (call for call in of_key[first.key] if _follows(call, first) and call.began < again.began)
        is_committed = has_checkpoint and any(call not in together for call in following)
        is_planned = any(call.outcome == "failed" and call.position in failing for call in together)
        is_planned |= _is_repeat(again, first) and first in rolled_back
        apart = [call for call in of_key[first.key] if not (shares and _may_share(call, first))]
        is_interrupted = is_planned or any(_interrupts(fault, first, again, apart) for fault in faults)
        is_interrupted |= has_checkpoint and _may_be_fenced_loan(first, again, of_key[first.key])
        resets = {(fault.began, first.position) for fault in faults if _replays(fault, first, again)} - used_resets
        is_overdue = _may_be_overdue(first, again.began_us) or _arrived_overdue(first, again)
        # A shared transaction that arrives overdue uses no attempt.
        is_overdue |= shares and first.outcome == "cancelled"
        if is_overdue and not is_committed and not resets and again.epoch > first.epoch:
            lost_claims.add((first.segment, first.epoch))
        if is_interrupted and not is_committed:
            continue
        if resets:
            used_resets.add(min(resets))
        elif is_committed:
            yield f"{again} repeats the committed {first}"
        else:
            unexplained.append((first, again))

    for first, again in unexplained:
        if again.epoch == first.epoch or (first.segment, first.epoch) not in lost_claims:
            yield f"{again} repeats {first} without a reason"


def _may_be_fenced_loan(first, again, of_key):
    """Returns whether another node may have been retrying a sequence when its segment moved.

    A move does not wait for that node. The new owner's claim rolls its transaction back, which uses no attempt.
    """
    earlier = (call for call in of_key if call.epoch == first.epoch and call.began <= first.began)
    is_retried = any((call.attempt or 1) > 1 for call in earlier)
    return is_retried and again.epoch > first.epoch and again.attempt == first.attempt


def _may_be_overdue(call, at_us):
    """Returns whether the node's deadline may have passed, if the call had not been answered at this time.

    The node's time also runs while the delivery and the answer travel, which can take long on a busy machine. So half
    of the time that the handler had is enough.
    """
    return None not in (call.deadline_ms, at_us) and at_us - call.began_us >= call.deadline_ms * 1000 / 2


def _arrived_overdue(call, again):
    """Returns whether a call was cancelled at the cost of an attempt.

    That happens if a starved worker reads a delivery late. It counts from the arrival, so the call seems to have time.
    """
    return call.outcome == "cancelled" and (None in (call.attempt, again.attempt) or again.attempt > call.attempt)


def _interrupts(fault, first, again, of_key):
    concerns_call = fault.kind == "kill node" or (fault.kind in ("kill", "freeze") and fault.target == first.worker)
    earlier, later = sorted((first.began, again.began))
    if not concerns_call or fault.began > later:
        return False
    if fault.ended > earlier:
        return True
    # What was sent to a frozen worker begins after its thaw, as its first call of the key.
    since_thaw = (call for call in of_key if call.worker == first.worker and call.began > fault.ended)
    return fault.kind == "freeze" and again.epoch > first.epoch and not any(_precedes(it, first) for it in since_thaw)


def _replays(fault, first, again):
    is_between = fault.kind == "reset" and fault.began < again.began and first.epoch < again.epoch
    return is_between and again.replaying and again.position >= fault.target


def _precedes(call, later):
    return call.succeeded and call.ended < later.began


def _follows(later, call):
    """Returns whether the node has sent a later event of the key under the same claim, after this call."""
    return later.epoch == call.epoch and later.position > call.position and _precedes(call, later)


def _sharing(call, calls):
    """Returns a call and the later ones that may be in its transaction, which the journal does not name."""
    together = [call]
    for later in calls:
        if len(together) == SHARED_EVENTS_MAX or (later.began > call.began and _is_repeat(later, call)):
            break
        if _may_share(together[-1], later):
            together.append(later)
    return together


def _is_repeat(later, call):
    return (later.position, later.epoch) == (call.position, call.epoch)


def _may_share(call, later):
    is_same_claim = (call.worker, call.segment) == (later.worker, later.segment)
    return is_same_claim and call.attempt == later.attempt == 1 and _follows(later, call)


def _share_batch(call, later):
    """Returns whether two calls of a key fit into one batch, which journals all beginnings and then all ends."""
    if (call.worker, call.epoch) != (later.worker, later.epoch) or call.position >= later.position:
        return False
    # A kill may cut the lines of the ends short.
    if call.ended is None or later.ended is None:
        return later.ended is None
    return call.outcome == later.outcome and later.began < call.ended < later.ended


def _grouped(items, key):
    groups = defaultdict(list)
    for item in items:
        groups[key(item)].append(item)
    return groups.values()
