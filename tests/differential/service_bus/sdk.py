"""Connects Microsoft's SDK to Tidelog, and lets it receive without waiting for a timeout.

This is the only module that uses the SDK's internals. Check it when the SDK's version changes.
"""

import time
import types
from typing import Any

from azure.servicebus import ServiceBusClient, _servicebus_receiver, _servicebus_sender
from azure.servicebus._pyamqp import _connection, client, session
from azure.servicebus._pyamqp.constants import LinkState

TIMEOUT_SECONDS = 60
SOCKET_SECONDS = 0.005
# The SDK would sign a token that expires in an hour of real time. An unsecured listener checks no signature.
TOKEN = "SharedAccessSignature sr=sb%3A%2F%2F127.0.0.1&sig=AAAA&se=99999999999&skn=any"
# The positions of fields in AMQP's flow frame.
FLOW_HANDLE = 4
FLOW_DELIVERY_COUNT = 5


def connect(address: str, token: str = TOKEN) -> Any:
    """A client without retries, which would hide errors."""
    # The SDK sleeps for 50 ms between the steps of a handshake, which adds up to half a second for each link.
    brisk = types.SimpleNamespace(**vars(time))
    brisk.sleep = lambda seconds: time.sleep(seconds / 25)
    for module in (
        _servicebus_receiver,
        _servicebus_sender,
        _connection,
        client,
        session,
    ):
        vars(module)["time"] = brisk
    return ServiceBusClient.from_connection_string(
        f"Endpoint=sb://{address};SharedAccessSignature={token};UseDevelopmentEmulator=true",
        retry_total=0,
        keep_alive=0,
    )


def without_prefetch(receiver: Any) -> Any:
    """Keeps a new receiver from requesting messages by itself. The SDK's credit is one more than this count."""
    receiver._prefetch_count = -1
    return receiver


def is_shut_down(receiver: Any) -> bool:
    """The SDK shuts a receiver down after most refusals. Until its next receive, it refuses to send a settlement."""
    return not receiver._running


def receive_ready(receiver: Any, limit: int) -> list[Any]:
    """Returns the messages that are ready now, and leaves the link without credit.

    The SDK's own receive ends only by a timeout, and leaves credit behind with which a later message would be locked.
    AMQP's drain makes the broker send what it has, and then report that the rest of the credit is void.
    """
    receiver._check_live()
    receiver._open()
    handler = receiver._handler
    link, received, reports = handler._link, handler._received_messages, []

    def on_flow(frame: Any) -> None:
        if frame[FLOW_HANDLE] is not None:
            link.delivery_count = frame[FLOW_DELIVERY_COUNT]
            link.current_link_credit = 0
            reports.append(frame)

    link._incoming_flow = on_flow
    deadline = time.monotonic() + TIMEOUT_SECONDS
    if link.state == LinkState.ATTACHED:
        link.flow(link_credit=limit, drain=True)
    while link.state == LinkState.ATTACHED and not reports and received.qsize() < limit:
        if time.monotonic() > deadline:
            raise TimeoutError("the broker does not answer a drain")
        handler._connection.listen(wait=SOCKET_SECONDS)
    if link.state == LinkState.ATTACHED and received.empty():
        return []
    # This takes the buffered messages, or raises the error with which the broker has detached the link.
    return list(receiver.receive_messages(received.qsize() or 1, TIMEOUT_SECONDS))
