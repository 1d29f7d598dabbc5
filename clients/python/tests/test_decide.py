"""Decisions on plain events: erased ones, and those that the decision would not see."""

import asyncio

import pytest

from evener import AsyncClient, ErasedError, Event


@pytest.mark.parametrize("selection", [{"tags": ["seat=1"]}, {"stream": "s"}])
def test_a_decision_can_pass_erased_events(evener_node, evener_client, selection):
    client, seen = evener_client, []

    def decide(events):
        seen.append([(event.position, event.erased) for event in events])
        return Event("sold", tags=["seat=1"])

    async def decide_async():
        async with AsyncClient(evener_node.url) as client:
            await client.decide(decide, erased="stubs", **selection)

    client.append([Event("sold", n, "s", tags=["seat=1"]) for n in range(2)])
    client.admin.erase(position=1, reason="test")
    with pytest.raises(ErasedError):
        client.decide(decide, **selection)
    assert client.decide(decide, erased="skip", **selection).first == 2
    asyncio.run(decide_async())
    assert seen == [[(0, False)], [(0, False), (1, True), (2, False)]]


MISSPELLED = ["seat:1", "Seat=1", "seats=1", "saet=1", "sat=1", "seat_id=1", "seat-1", "1"]


def test_a_tag_that_looks_misspelled_is_logged_and_not_refused(evener_client, caplog):
    pairs = [*((given, "seat=1") for given in MISSPELLED), ("row=1", "row:1"), ("term=2", "team=2")]
    for n, (given, tag) in enumerate(pairs):
        assert evener_client.decide(lambda _, n=n, tag=tag: Event(f"sold-{n}", tags=[tag]), tags=[given]).first == n
        assert f"{given!r} matches no event, and may be a misspelling of {tag!r}" in caplog.text


def test_a_decision_may_also_return_untagged_events(evener_client):
    assert evener_client.decide(lambda _: [Event("taken", tags=["seat=1"]), Event("audit")], tags=["seat=1"]).next == 2


def test_a_decision_that_would_not_see_its_event_is_logged_once(evener_client, caplog):
    for _ in range(2):
        evener_client.decide(lambda _: Event("booked", tags=["place=1"]), tags=["seat=1"])
    evener_client.decide(lambda _: Event("typo", tags=["seat=1"]), types=["tpyo"], tags=["seat=1"])
    evener_client.decide(lambda _: Event("moved", subject="b"), stream="a")
    assert ["would not see" in message for message in caplog.messages] == [True] * 3


def test_other_tags_are_allowed(evener_client, caplog):
    evener_client.append(Event("made", tags=["seat:2"]))
    evener_client.decide(lambda _: [Event("a", tags=["seat:2"]), Event("b", tags=["seat=2"])], tags=["seat:2"])
    evener_client.decide(lambda _: Event("c", tags=["user1=5", "user2=5"]), tags=["user1=5"])
    assert not caplog.messages
    evener_client.decide(lambda _: Event("d", tags=["seat=2"]), tags=["seat:2"])
    evener_client.decide(lambda _: Event("d", tags=["seat=13"]), tags=["seat=3"])
