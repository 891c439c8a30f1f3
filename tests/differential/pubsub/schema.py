"""The model of a topic's Avro schema: its revisions, and the range of them that the topic accepts.

A revision is a record of optional integers, whose names are the letters of a text. A source in brackets is a message
or a method of schema.proto or pubsub.proto, or in quotes a page of Google's guides.
"""

import json
from dataclasses import dataclass
from typing import Any

from ..models.model import require

# ["Commit a schema revision"]
REVISIONS_MAX = 20
# A field that has no default, so that no other revision is compatible with its revision.
REQUIRED = "z"


def definition(letters: str) -> dict[str, Any]:
    fields: list[dict[str, Any]] = [{"name": "id", "type": "string"}]
    for letter in letters:
        default = {} if letter == REQUIRED else {"default": 0}
        fields.append({"name": letter, "type": "int", **default})
    record = {"type": "record", "name": "Message", "fields": fields}
    return {"type_": "AVRO", "definition": json.dumps(record)}


def encode(id: str, letters: str) -> bytes:
    return json.dumps({"id": id, **dict.fromkeys(letters, 1)}).encode()


@dataclass
class Revision:
    id: str
    letters: str
    exists: bool = True


@dataclass
class Schema:
    name: str
    # The oldest is first. Deleted revisions stay, because they may bound the range.
    history: list[Revision]
    # The positions of the first and the last revision that the topic allows, if it has the schema.
    bounds: tuple[int | None, int | None] | None = None

    def revisions(self) -> list[Revision]:
        return [revision for revision in self.history if revision.exists]

    def by_age(self, age: int) -> Revision:
        """0 is the newest revision."""
        revisions = self.revisions()
        return revisions[-1 - age % len(revisions)]

    def commit(self, letters: str, id: str | None) -> None:
        """`id` is that of the new revision, or None if the request has failed."""
        # A revision must work as the reader and as the writer. ["Commit a schema revision"]
        is_valid = REQUIRED not in letters and len(self.revisions()) < REVISIONS_MAX
        require((id is not None) == is_valid, f"the revision is valid: {is_valid}")
        if id is not None:
            require(all(id != old.id for old in self.history), "the id is new")
            self.history.append(Revision(id, letters))

    def delete(self, revision: Revision, succeeds: bool) -> None:
        # The only revision cannot be deleted. ["Delete a schema revision"]
        require(succeeds == (len(self.revisions()) > 1), "one revision remains")
        revision.exists = not succeeds

    def attributes(self, letters: str) -> dict[str, str] | None:
        """What the service adds to a message with these fields, or None if the topic refuses it."""
        if self.bounds is None:
            return {}
        # The newest revision in the range that the message matches counts. [SchemaSettings]
        first, last = self.bounds
        for revision in reversed(
            self.history[first : None if last is None else last + 1]
        ):
            if revision.exists and revision.letters == letters:
                return {
                    "googclient_schemaencoding": "JSON",
                    "googclient_schemaname": self.name,
                    "googclient_schemarevisionid": revision.id,
                }
        return None
