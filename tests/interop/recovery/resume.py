"""resume.py BOOTSTRAP TOPICS GROUP...: one member of each group, with librdkafka.

A group is named LIBRARY.PROTOCOL.POLICY.WHEN. The members commit what they read, as their library does by default,
and leave when the standard input ends. Each line of the output begins with the group, and continues with
`positioned`, `record TOPIC VALUE`, `committed`, `notice TEXT`, or `error TEXT` if the member has stopped.
"""

import sys
import threading

from confluent_kafka import Consumer, KafkaError, KafkaException

stopping = threading.Event()


def say(*words: str) -> None:
    sys.stdout.write(" ".join(words) + "\n")
    sys.stdout.flush()


def consume(bootstrap: str, topics: list[str], group: str) -> None:
    _, protocol, policy, _ = group.split(".")
    consumer = Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": group,
            "group.protocol": protocol,
            "auto.offset.reset": "error" if policy == "none" else policy,
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "log_level": 0,
        }
    )
    consumer.subscribe(topics)
    at_end = set()
    try:
        while not stopping.is_set():
            has_read = False
            for message in consumer.consume(500, 0.2):
                if message.error() is None:
                    has_read = True
                    say(group, "record", message.topic(), message.value().decode())
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    at_end.add(message.topic())
                    if len(at_end) == len(topics):
                        say(group, "positioned")
                else:
                    raise KafkaException(message.error())
            if has_read:
                consumer.commit(asynchronous=False)
                say(group, "committed")
    except KafkaException as error:
        say(group, "error", error.args[0].name())
    finally:
        consumer.close()


if __name__ == "__main__":
    for name in sys.argv[3:]:
        arguments = (sys.argv[1], sys.argv[2].split(","), name)
        threading.Thread(target=consume, args=arguments).start()
    sys.stdin.read()
    stopping.set()
