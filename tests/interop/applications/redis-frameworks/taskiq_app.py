"""A task for `taskiq worker`. As a program, this file sends it."""

import asyncio
import os

from taskiq_redis import RedisStreamBroker

broker = RedisStreamBroker(os.environ["REDIS_URL"])


@broker.task(task_name="work")
async def work() -> None:
    await asyncio.sleep(10)


async def send() -> None:
    await broker.startup()
    for _ in range(50):
        await work.kiq()
    await broker.shutdown()


if __name__ == "__main__":
    asyncio.run(send())
