"""Uses the published Python client, directly and through two forwarders."""

import asyncio
import importlib
import sys
from collections.abc import Awaitable

# The wheel has neither an __init__.py nor type stubs.
rivven = importlib.import_module("rivven._rivven")


async def refused(call: Awaitable[object], reason: str) -> None:
    try:
        await call
    except rivven.RivvenException as error:
        assert reason in str(error), error
    else:
        raise AssertionError(f"not refused with {reason}")


async def main(password: str, proxy: str, as_writer: str, as_reader: str) -> None:
    writer = await rivven.connect(proxy)
    await refused(writer.list_topics(), "AUTHENTICATION_REQUIRED")
    await refused(writer.publish("orders", b"x"), "AUTHENTICATION_REQUIRED")
    await refused(writer.authenticate_scram("order-service", "x"), "wrong user")
    await writer.authenticate_scram("order-service", password)
    await writer.publish("orders", b"1")
    await writer.publish_idempotent("orders", b"2", await writer.init_producer_id())

    reader = await rivven.connect(proxy)
    await reader.authenticate_scram("analytics", password)
    await refused(reader.publish("orders", b"x"), "may not Write")
    assert len(await reader.consume("orders", 0, 0, 9)) == 2

    producer = await (await rivven.connect(as_writer)).producer("orders")
    await producer.send(b"3")
    await producer.flush()
    client = await rivven.connect(as_reader)
    consumer = await client.consumer("orders", group="analytics", start_offset=0)
    assert [record.value for record in await consumer.fetch()] == [b"1", b"2", b"3"]
    await consumer.commit()


asyncio.run(main(*sys.argv[1:]))
