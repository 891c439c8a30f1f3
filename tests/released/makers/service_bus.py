"""Service Bus: session state, deferred and annotated messages, and a topic with a rule."""

from azure.servicebus import ServiceBusClient, ServiceBusMessage

from .amqp import MANAGEMENT
from .context import HOST, TIMEOUT_SECONDS, Context, until


def create_entities(context: Context, stage: str) -> None:
    """Imports them in the format of Microsoft's emulator."""
    rule = {"FilterType": "Sql", "SqlFilter": {"SqlExpression": "total > 100"}}
    subscription = {"Name": "large", "Rules": [{"Name": "total", "Properties": rule}]}
    namespace = {
        "Name": "released",
        "Queues": [
            {"Name": f"{stage}-carts", "Properties": {"RequiresSession": True}},
            {"Name": f"{stage}-parked"},
        ],
        "Topics": [{"Name": f"{stage}-bills", "Subscriptions": [subscription]}],
    }
    config = {"UserConfig": {"Namespaces": [namespace]}}
    context.http(MANAGEMENT, "POST /api/definitions", config)


def write(context: Context, stage: str) -> None:
    create_entities(context, stage)
    address = (
        f"Endpoint=sb://{HOST}:{context.ports['amqp.listeners']};"
        "SharedAccessKeyName=dummy;SharedAccessKey=dummy;UseDevelopmentEmulator=true"
    )
    with ServiceBusClient.from_connection_string(address, retry_total=0) as client:
        carts, parked = f"{stage}-carts", f"{stage}-parked"
        with client.get_queue_sender(carts) as sender:
            sender.send_messages(ServiceBusMessage("tea", session_id="ann"))
        with client.get_queue_receiver(carts, session_id="ann") as receiver:
            receiver.session.set_state("two items")

        with client.get_queue_sender(parked) as sender:
            sender.send_messages(ServiceBusMessage("deferred"))
        with client.get_queue_receiver(parked) as receiver:
            (message,) = receiver.receive_messages(max_wait_time=TIMEOUT_SECONDS)
            # The public `defer_message` cannot modify properties, as other SDKs can.
            receiver._handler.settle_messages(
                message._delivery_id,
                message._delivery_tag,
                "modified",
                delivery_failed=True,
                undeliverable_here=True,
                message_annotations={"reason": "out of stock"},
            )
            number = message.sequence_number
            context.values[f"service_bus.{stage}.deferred"] = number
            until(
                "the deferral",
                lambda: (
                    receiver.peek_messages(sequence_number=number)[0].state.name
                    == "DEFERRED"
                ),
            )
