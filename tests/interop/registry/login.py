"""confluent-kafka's serializers with Basic authentication: login.py URL CLIENTS, the directory of `tidelog dev --secure`."""

import sys
from pathlib import Path

from admin import refused
from clients import Python
from report import check, expect, failures

URL, CLIENTS = sys.argv[1:]
PASSWORD = Path(CLIENTS, "user.password").read_text().strip()
ORDER = {"id": 7, "customer": {"name": "Zoë"}}


def client(password: str) -> Python:
    return Python({"url": URL, "basic.auth.user.info": f"user:{password}"})


with check("confluent-kafka: Basic authentication, and the ACLs of the user's topics"):
    admin_password = Path(CLIENTS, "admin.password").read_text().strip()
    admin = Python({"url": URL, "basic.auth.user.info": f"admin:{admin_password}"})
    # The import is a subject of its own, for which `user` has no ACL.
    with refused(403, 40301):
        client(PASSWORD).serialize("protobuf", "user-orders", "register", ORDER)
    admin.serialize("protobuf", "user-orders", "register", ORDER)
    record = client(PASSWORD).serialize("protobuf", "user-orders", "latest", ORDER)
    expect(client(PASSWORD).deserialize("protobuf", "user-orders", record), ORDER)
    for stranger in (client("wrong"), Python({"url": URL})):
        with refused(401, 40101):
            stranger.deserialize("protobuf", "user-orders", record)
sys.exit(bool(failures))
