"""The campaign's applications on the published Python client."""

import asyncio
import contextlib
import importlib
import itertools
import sys
from typing import Any

# The wheel has neither an __init__.py nor type stubs.
rivven = importlib.import_module("rivven._rivven")

NAME, INSTANCE, ADDRESS, HISTORY = sys.argv[1:]
TOPICS = ["orders", "audit", "prices"]
PARTITIONS = list(itertools.product(TOPICS, range(3)))
PACE = 0.04
numbers = itertools.count()


def note(event: str, *values: bytes) -> None:
    with open(HISTORY, "ab", buffering=0) as file:
        file.write(b" ".join([NAME.encode(), event.encode(), *values]) + b"\n")


def record(topic: str, event: str) -> tuple[bytes, bytes]:
    number = next(numbers)
    key = f"{INSTANCE}-{number % 7}"
    value = f"{topic}/{key}/{number}".encode()
    note(event, value)
    return key.encode(), value


async def default(client: Any) -> None:
    producers = {topic: await client.producer(topic) for topic in TOPICS}
    for topic in itertools.cycle(TOPICS):
        key, value = record(topic, "sent")
        with contextlib.suppress(rivven.RivvenException):
            await producers[topic].send_to_partition(value, key[-1] % 3, key)
            note("acked", value)
        await asyncio.sleep(PACE)


async def idempotent(client: Any) -> None:
    state = await client.init_producer_id()
    for topic in itertools.cycle(TOPICS):
        key, value = record(topic, "sent")
        await client.publish_idempotent(topic, value, state, key)
        note("acked", value)
        await asyncio.sleep(PACE)


async def transactional(client: Any) -> None:
    state = await client.init_producer_id()
    for commits in itertools.cycle([True, False, True]):
        await client.begin_transaction("job", state, 3000)
        await client.add_partitions_to_txn("job", state, PARTITIONS[:6])
        values = []
        for topic in TOPICS[:2]:
            key, value = record(topic, "open")
            values.append(value)
            await client.publish_idempotent(topic, value, state, key)
        if commits:
            note("sent", *values)
            await client.commit_transaction("job", state)
            note("acked", *values)
        else:
            await client.abort_transaction("job", state)
        await asyncio.sleep(PACE)


async def member(client: Any) -> None:
    consumers = [
        await client.consumer(*partition, group="python", auto_commit=False)
        for partition in PARTITIONS
    ]
    for consumer in itertools.cycle(consumers):
        if records := await consumer.fetch():
            note("fetched", *(record.value for record in records))
            await consumer.commit()
        await asyncio.sleep(PACE / 2)


async def main() -> None:
    work = globals()[NAME.removeprefix("python-")]
    while True:
        with contextlib.suppress(rivven.RivvenException):
            await work(await rivven.connect(ADDRESS))
        await asyncio.sleep(0.2)


asyncio.run(main())
