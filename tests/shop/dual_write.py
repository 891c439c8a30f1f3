"""Replaces store.py in a copy of the shop. It commits first, and then publishes directly."""

import time

import original_store
from messages import Message, new_producer, publish
from original_store import Handler


class Store(original_store.Store):
    def __init__(self, path: str, schema: str) -> None:
        super().__init__(path, schema)
        self.producer = new_producer()
        self.unsent: list[tuple[str, Message]] = []

    def send(self, topic: str, message: Message) -> None:
        self.unsent.append((topic, message))

    def handle_once(self, message: Message, handler: Handler) -> None:
        super().handle_once(message, handler)
        with self.lock:
            if self.unsent:
                # A short stall lets a few kills suffice to hit the gap on any machine.
                time.sleep(0.01)
            publish(self.producer, self.unsent)
            self.unsent.clear()
