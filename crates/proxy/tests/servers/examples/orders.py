import asyncio
import importlib
import sys

# The wheel has no __init__.py.
rivven = importlib.import_module("rivven._rivven")


async def produce(address: str) -> None:
    client = await rivven.connect(address)
    await client.publish("orders", b"paid", key=b"order-1")


async def consume(address: str, partition: int) -> None:
    while True:
        try:
            client = await rivven.connect(address)
            consumer = await client.consumer(
                "orders", partition, group="billing", auto_commit=False
            )
            while True:
                records = await consumer.fetch()
                for record in records:
                    print(record.value_str(), flush=True)
                await (consumer.commit() if records else asyncio.sleep(0.1))
        except rivven.RivvenException as error:
            print(f"connecting again: {error}", file=sys.stderr)
            await asyncio.sleep(1)


asyncio.run(produce(sys.argv[1]))
asyncio.run(consume(sys.argv[1], partition=0))
