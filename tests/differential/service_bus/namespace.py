"""Creates, wakes and deletes a script's entities."""

from collections.abc import Mapping
from typing import Any

from ..models.management import Management
from .model import DEAD, DEFAULTS, ServiceBus
from .rules import RULES

WINDOW = "DuplicateDetectionHistoryTimeWindow"
DURATIONS = ("LockDuration", "DefaultMessageTimeToLive", WINDOW)
TARGETS = ("ForwardTo", "ForwardDeadLetteredMessagesTo")


class Namespace:
    def __init__(self, management: Management, model: ServiceBus, prefix: str) -> None:
        self.management, self.model, self.prefix = management, model, prefix

    def path(self, name: str) -> str:
        """The name of a queue or a topic for clients."""
        return f"{self.prefix}-{name}"

    def _queue(self, name: str) -> str:
        """The name of an entity in Tidelog's catalog."""
        return self.path(name.replace(DEAD, ".dlq").replace("/", ".subscriptions."))

    def define(self, name: str) -> None:
        """Imports the model's settings of an entity, in the format of the emulator's configuration file."""
        parent, _, subscription = name.partition("/")
        settings = self.model.entities[parent].settings
        if parent in self.model.topics:
            # A topic has no receivers, and the import would report their settings.
            settings = {n: value for n, value in settings.items() if n not in DEFAULTS}
        entry = self._entry(self.path(parent), settings)
        if subscription:
            settings = self.model.entities[name].settings
            entry["Subscriptions"] = [self._entry(subscription, settings)]
        kind = "Topics" if parent in self.model.topics else "Queues"
        namespace = {"Name": "differential", kind: [entry]}
        self.management.import_definitions({"UserConfig": {"Namespaces": [namespace]}})

    def _entry(self, name: str, settings: Mapping[str, Any]) -> dict[str, Any]:
        properties = dict(settings)
        properties["RequiresDuplicateDetection"] = WINDOW in settings
        properties |= {n: f"PT{settings[n]}S" for n in DURATIONS if n in settings}
        properties |= {n: self.path(settings[n]) for n in TARGETS if n in settings}
        entry: dict[str, Any] = {"Name": name, "Properties": properties}
        if rule := properties.pop("rule", None):
            entry["Rules"] = [{"Name": "rule", "Properties": RULES[rule].definition}]
        return entry

    def wake(self, name: str) -> int:
        """Returns the number of the entity's messages that are ready or locked."""
        return self.management.wake(self._queue(name))

    def delete(self) -> None:
        """Subscriptions and dead-letter queues are deleted with their parents."""
        for name in reversed(self.model.entities):
            if "/" not in name:
                self.management.delete_entity(self.path(name))
