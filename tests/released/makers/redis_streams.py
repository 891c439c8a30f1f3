"""A trimmed Redis stream, and a group with consumers and pending entries."""

import redis

from .context import HOST, Context


def write(context: Context, stage: str) -> None:
    port = context.ports["redis.listeners"]
    # The colon gives the topic a sanitized name.
    key, group = f"{stage}:orders", "billing"
    with redis.Redis(HOST, port, protocol=2, decode_responses=True) as client:
        ids = [client.xadd(key, {"item": "tea", "count": n}) for n in range(6)]
        client.xtrim(key, minid=ids[1], approximate=False)
        client.xgroup_create(key, group, "0")
        client.xreadgroup(group, "ann", {key: ">"}, count=4)
        client.xack(key, group, ids[2])
        client.xclaim(key, group, "bob", 0, [ids[3]])
        client.xclaim(key, group, "bob", 0, [ids[4]], retrycount=7)
        client.xgroup_createconsumer(key, group, "cid")
    context.values[f"redis.{stage}.ids"] = ids
