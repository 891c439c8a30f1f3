"""A Redis stream with deleted entries."""

import redis

from ..context import HOST, Context, expect


def write(context: Context, stage: str) -> None:
    port, key = context.ports["redis.listeners"], f"{stage}-feed"
    with redis.Redis(HOST, port, protocol=2, decode_responses=True) as client:
        ids = [client.xadd(key, {"count": n}) for n in range(5)]
        expect(client.xdel(key, ids[1], ids[3]), 2)
    context.values[f"streams.{stage}.kept"] = ids[::2]
