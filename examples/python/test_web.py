"""The tests of the HTTP front. Run them with `pytest examples/python`."""

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
import web
from fastapi.testclient import TestClient

from evener import Event

LAMP = {"item": "lamp"}


@pytest.fixture
def http(evener_node, monkeypatch, tmp_path):
    monkeypatch.setenv("EVENER_SERVER", evener_node.url)
    monkeypatch.setenv("DATABASE_URL", f"sqlite+aiosqlite:///{tmp_path}/web.db")
    monkeypatch.setattr(web, "VIEW_TIMEOUT", 60)
    with TestClient(web.app) as http:
        yield http


def test_a_request_reads_its_own_write(http):
    assert http.get("/orders/1").status_code == 404
    assert http.put("/orders/1", json=LAMP).json() == {"id": "1", "item": "lamp", "status": "open"}
    assert http.post("/orders/1/payment").json()["status"] == "paid"
    assert http.post("/orders/1/payment").status_code == 409


def test_a_repeated_request_succeeds_and_takes_effect_once(http, evener_client):
    key = {"Idempotency-Key": "k"}
    http.put("/orders/1", json=LAMP, headers=key)
    with ThreadPoolExecutor(4) as threads:
        answers = threads.map(lambda _: http.post("/orders/1/payment", headers=key).json(), range(8))
    assert [answer["status"] for answer in answers] == ["paid"] * 8
    assert [event.type for event in evener_client.read(stream="order-1")] == ["order.placed.v1", "order.paid.v1"]
    assert http.put("/orders/2", json=LAMP, headers=key).status_code == 422


def test_a_key_that_is_reused_for_another_item_is_refused(http):
    key = {"Idempotency-Key": "k"}
    answers = [http.put("/orders/1", json=body, headers=key) for body in (LAMP, {"item": "sofa"}, LAMP)]
    assert [answer.status_code for answer in answers] == [200, 422, 200]


def test_a_change_that_the_view_lacks_is_still_accepted(http, evener_client, caplog):
    http.put("/orders/1", json=LAMP)
    # Order 2 gets an event that its projection cannot insert.
    evener_client.admin.processor_edit("order-view", retry={"attempts": 1})
    evener_client.append(Event("order.placed.v1", {"order": "1", **LAMP}, subject="order-2"))
    assert http.post("/orders/2/payment").status_code == 202
    assert "EV0312" in caplog.text and "failed on order.placed.v1 of order-2" in caplog.text
    assert http.post("/orders/1/payment").status_code == 200


def test_an_order_expires_after_thirty_days(http, evener_node):
    http.put("/orders/1", json=LAMP)
    evener_node.advance(timedelta(days=29))
    assert http.get("/orders/1").json()["status"] == "open"
    evener_node.advance(timedelta(days=2))
    assert http.get("/orders/1").json()["status"] == "expired"
