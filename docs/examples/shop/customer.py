"""Sends a request to the shop, and prints the reply."""

import argparse
import sys
import time
from contextlib import closing

from confluent_kafka import KafkaException, TopicPartition
from messages import Message, new_producer, new_reader, publish, received

TIMEOUT_SECONDS = 20


def call(request: Message) -> str:
    with closing(new_reader()) as reader:
        # The offset is fixed before the request is sent, so no reply can precede it.
        replies = TopicPartition("shop.replies", 0)
        _, replies.offset = reader.get_watermark_offsets(replies, TIMEOUT_SECONDS)
        reader.assign([replies])
        publish(new_producer(TIMEOUT_SECONDS), [("shop.requests", request)])
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            if (record := reader.poll(1)) is not None:
                reply = received(record)
                if reply.data["request"] == request.id:
                    return str(reply.data["result"])
    raise TimeoutError("the shop has not replied")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(required=True)
    place = commands.add_parser("place", help="place an order")
    place.set_defaults(type="PlaceOrder")
    place.add_argument("order", help="a name of your choice, such as order-17")
    place.add_argument("customer", help="ann, bob, or cy, who has little money")
    place.add_argument("count", type=int)
    place.add_argument("item", help="tea, cup or pot")
    place.add_argument("--card", default="good", help="good, flaky or offline")
    status = commands.add_parser("status", help="show the status of an order")
    status.set_defaults(type="GetStatus")
    status.add_argument("order")
    data = vars(parser.parse_args())
    try:
        print(call(Message(data.pop("type"), data.pop("order"), data)))
    except (KafkaException, TimeoutError) as error:
        sys.exit(f"{error}; the request may still succeed, and is safe to repeat")


if __name__ == "__main__":
    main()
