"""FastStream's Redis broker."""

import asyncio

import harness as h
from faststream.redis import RedisBroker, RedisStreamMessage, StreamSub
from redis.asyncio import Redis

COUNT = 100


async def polls_new_streams(brokers: list[h.Broker]) -> None:
    """Without a group, FastStream repeats `XREAD BLOCK 100 STREAMS key $`."""
    received: asyncio.Queue[int] = asyncio.Queue()
    url = f"redis://{brokers[0].endpoints['redis']}"
    for number in range(10):
        broker = RedisBroker(url, logger=None)

        @broker.subscriber(stream=f"new-{number}")
        async def handle(body: int) -> None:
            await received.put(body)

        await broker.start()
        async with Redis.from_url(url) as client:
            while not any(it["flags"] == "b" for it in await client.client_list()):
                await asyncio.sleep(0.01)
        await broker.publish(number, stream=f"new-{number}")
        h.expect(await asyncio.wait_for(received.get(), 20), number)
        await broker.stop()


async def deletes_finished_jobs(brokers: list[h.Broker]) -> None:
    h.tidelog(brokers[0], "topic", "create", "jobs", "--partitions", 1)
    doomed, first, second = h.leader_first(brokers, "jobs")
    worker, sender = (
        RedisBroker(f"redis://{it.endpoints['redis']}", logger=None)
        for it in (first, second)
    )
    client = Redis.from_url(f"redis://{second.endpoints['redis']}")
    done: asyncio.Queue[int] = asyncio.Queue()

    @worker.subscriber(stream=StreamSub("jobs", group="workers", consumer="one"))
    async def handle(body: int, message: RedisStreamMessage) -> None:
        await message.delete()
        await done.put(body)

    await worker.start()
    await sender.connect()
    for number in range(COUNT):
        if number == COUNT // 3:
            doomed.kill()
        async with client.pipeline() as pipeline:
            for stream in "jobs", "audit":
                await sender.publish(number, stream=stream, pipeline=pipeline)
            await pipeline.execute()
    h.expect([await done.get() for _ in range(COUNT)], list(range(COUNT)))
    h.expect([await client.xlen(it) for it in ("jobs", "audit")], [0, COUNT])
    await worker.stop()
    await sender.stop()


with h.cluster("redis") as cluster:
    with h.check("FastStream gets the first entry of a new stream"):
        asyncio.run(asyncio.wait_for(polls_new_streams(cluster), h.TIMEOUT_SECONDS))
    with h.check(
        "FastStream publishes in pipelines and deletes jobs, while their leader is killed"
    ):
        asyncio.run(asyncio.wait_for(deletes_finished_jobs(cluster), h.TIMEOUT_SECONDS))
