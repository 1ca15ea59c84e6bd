"""Applications on the published Python client. The first error ends them all."""

import asyncio
import functools
import importlib
import itertools
import sys
from collections.abc import Awaitable, Callable

# The wheel has neither an __init__.py nor type stubs.
rivven = importlib.import_module("rivven._rivven")

ADDRESS, TOPIC = sys.argv[1:]
PACE = 0.02


async def produce(name: str, send: Callable[[bytes], Awaitable[object]]) -> None:
    for number in itertools.count():
        value = f"{name}/{number}"
        await send(value.encode())
        print(name, value, flush=True)
        await asyncio.sleep(PACE)


async def consume(partition: int) -> None:
    client = await rivven.connect(ADDRESS)
    consumer = await client.consumer(
        TOPIC, partition, group="python", start_offset=0, auto_commit=False
    )
    while True:
        if records := await consumer.fetch():
            for record in records:
                print(f"python-consumer-{partition}", record.value.decode(), flush=True)
            await consumer.commit()
        await asyncio.sleep(PACE)


async def main() -> None:
    plain = await rivven.connect(ADDRESS)
    producer = await plain.producer(TOPIC)
    idempotent = await rivven.connect(ADDRESS)
    state = await idempotent.init_producer_id()
    await asyncio.gather(
        produce("python-plain", functools.partial(plain.publish, TOPIC)),
        produce("python-producer", lambda value: producer.send_to_partition(value, 0)),
        produce(
            "python-idempotent",
            lambda value: idempotent.publish_idempotent(TOPIC, value, state),
        ),
        consume(0),
        consume(1),
    )


asyncio.run(main())
