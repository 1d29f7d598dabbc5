"""An HTTP front for the order service, with FastAPI and SQLAlchemy. `docs/build/web-applications.md` explains it."""

import asyncio
import json
import logging
import os
import signal
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import Annotated, Any

from fastapi import Body, FastAPI, Header, HTTPException, Request, Response
from fastapi.responses import JSONResponse
from orders import ORDER_EVENTS, STATUS_AFTER, Fulfilment, Order, Placed, Refused, fulfil, stream
from sqlalchemy import delete
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from evener import AsyncClient, Delivery, EvenerError, Reset

log = logging.getLogger("orders")

SECONDS_TO_PAY = 30 * 24 * 3600
#: How long a request waits for the projection, in seconds.
VIEW_TIMEOUT = 10.0

# The projection.


class Base(DeclarativeBase):
    pass


class OrderView(Base):
    __tablename__ = "order_views"

    id: Mapped[str] = mapped_column(primary_key=True)
    item: Mapped[str]
    status: Mapped[str]


async def project(delivery: Delivery) -> None:
    session: AsyncSession = delivery.transaction
    data = delivery.event.data
    if isinstance(data, Placed):
        session.add(OrderView(id=data.order, item=data.item, status="open"))
    else:
        view = await session.get_one(OrderView, data.order)
        view.status = STATUS_AFTER[type(data)]


async def clear(reset: Reset) -> None:
    if reset.start > 0:
        raise ValueError("cannot undo single events: reset with --to beginning")
    await reset.transaction.execute(delete(OrderView))


# The workers, which run as long as the server.


@contextmanager
def logged(delivery: Delivery) -> Iterator[None]:
    try:
        yield
    except Exception:
        log.warning("failed on %s of %s", delivery.event.type, delivery.event.subject)
        raise


async def wait_for_processor(client: AsyncClient, name: str, worker: asyncio.Task[None]) -> None:
    """Waits until a worker has created its processor at the first start, since `handled` needs it."""
    while not worker.done() and name not in [it["name"] for it in await client.admin.processor_list()]:
        await asyncio.sleep(0.05)


def stop_if_crashed(worker: asyncio.Task[None]) -> None:
    if not worker.cancelled() and worker.exception():
        signal.raise_signal(signal.SIGTERM)


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[dict[str, Any]]:
    engine = create_async_engine(os.environ.get("DATABASE_URL", "sqlite+aiosqlite:///web.db"))
    async with engine.begin() as connection:
        await connection.run_sync(Base.metadata.create_all)
    async with AsyncClient() as client:
        work = partial(client.work, types=ORDER_EVENTS, wrap=logged)
        projection = partial(work, database=engine, before_replay=clear, share_transactions=True)
        workers = [
            asyncio.create_task(projection("order-view", project)),
            asyncio.create_task(work("fulfilment", fulfil, aggregate=Fulfilment)),
        ]
        await wait_for_processor(client, "order-view", workers[0])
        for worker in workers:
            worker.add_done_callback(stop_if_crashed)
        yield {"client": client, "engine": engine}
    await engine.dispose()
    await asyncio.gather(*workers)


# The routes.

app = FastAPI(title="Orders", lifespan=lifespan)
Key = Annotated[str | None, Header(alias="Idempotency-Key", pattern="^[ -~]{1,200}$")]


@app.get("/orders/{order}")
async def show(request: Request, order: str) -> Response:
    async with AsyncSession(request.state.engine) as session:
        if (view := await session.get(OrderView, order)) is None:
            raise HTTPException(404, "it does not exist")
        return JSONResponse({"id": view.id, "item": view.item, "status": view.status})


@app.put("/orders/{order}")
async def place(request: Request, order: str, item: Annotated[str, Body(embed=True)], key: Key = None) -> Response:
    return await change(request, order, key, lambda state: state.place(order, item, SECONDS_TO_PAY), item=item)


@app.post("/orders/{order}/payment")
async def pay(request: Request, order: str, key: Key = None) -> Response:
    return await change(request, order, key, lambda state: state.pay(order))


async def change(
    request: Request, order: str, key: str | None, decision: Callable[[Order], Any], **body: str
) -> Response:
    client: AsyncClient = request.state.client
    # With the method in the key, a payment is never taken for a repetition of the order.
    key = key and f"{request.method} {key}"
    appended = await client.decide(
        decision, aggregate=Order, stream=stream(order), idempotency_key=key, fingerprint=json.dumps(body), pure=True
    )
    try:
        await client.handled("order-view", appended, timeout=VIEW_TIMEOUT)
    except EvenerError as error:
        # The change is stored, so the request has not failed.
        log.warning("the view of order %s is behind: %s", order, error)
        return JSONResponse({"id": order}, 202)
    return await show(request, order)


@app.exception_handler(Refused)
async def refused(_: Request, why: Refused) -> Response:
    return JSONResponse({"detail": str(why)}, 409)


@app.exception_handler(EvenerError)
async def failed(_: Request, error: EvenerError) -> Response:
    if error.code == "EV0211":
        return JSONResponse({"detail": "the idempotency key belongs to another request"}, 422)
    if error.is_temporary or error.is_conflict:
        return JSONResponse({"detail": "try again with the same idempotency key"}, 503)
    raise error
