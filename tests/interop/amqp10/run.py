"""Clients of AMQP 1.0 and STOMP, each on three brokers of its own.

Usage: run.py TIDELOG BUILT NAME...
"""

import subprocess
import sys

import azure_forwarding
import azure_sdk
import stomp_py
from brokers import cluster, leader_first
from report import check, expect, failures

PROGRAM_SECONDS = 900


def program(brokers, command, endpoint="amqp"):
    """Passes the addresses. The line `kill QUEUE` asks for the death of the queue's leader, and is
    answered with a survivor's address."""
    addresses = [broker.endpoints[endpoint] for broker in brokers]
    command = ["timeout", str(PROGRAM_SECONDS), *command, *addresses]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        for line in process.stdout:
            if line.startswith("kill "):
                leader, survivor, _ = leader_first(brokers, line.split()[1])
                leader.kill()
                print(survivor.endpoints[endpoint], file=process.stdin, flush=True)
            else:
                print(line, end="", flush=True)
    expect(process.returncode, 0)


def rabbitmq_python(brokers):
    import rabbitmq_amqp_python_client as rabbit
    from rabbitmq_amqp_python_client.qpid.proton.utils import SendException

    environment = rabbit.Environment(
        uri=f"amqp://guest:guest@127.0.0.1:{brokers[0].port('amqp')}/"
    )
    connection = environment.connection()
    connection.dial()
    management = connection.management()
    management.declare_exchange(rabbit.ExchangeSpecification(name="shop"))
    management.declare_queue(rabbit.QuorumQueueSpecification(name="a b"))
    binding = management.bind(
        rabbit.ExchangeToQueueBindingSpecification("shop", "a b", "k")
    )
    publisher = connection.publisher("/exchanges/shop/k")
    expect(
        publisher.publish(rabbit.Message(body=b"1")).remote_state,
        rabbit.OutcomeState.ACCEPTED,
    )
    management.unbind(binding)
    azure_sdk.fails(SendException, lambda: publisher.publish(rabbit.Message(body=b"2")))
    expect(management.queue_info("a b").message_count, 1)

    class Handler(rabbit.AMQPMessagingHandler):
        def on_amqp_message(self, event):
            expect(bytes(event.message.body), b"1")
            raise InterruptedError

    consumer = connection.consumer("/queues/a%20b", message_handler=Handler())
    azure_sdk.fails(InterruptedError, consumer.run)
    environment.close()


def main(binary, built, *names):
    java = [
        "java",
        "-XX:TieredStopAtLevel=1",
        "-cp",
        f"{built}/java/classes:{built}/java/dependency/*",
    ]

    def azure_js(brokers):
        azure_sdk.create_entities(binary, brokers[0])
        program(brokers, ["node", f"{built}/azure.js"])

    scenarios = {
        "stomp.py": stomp_py.run,
        "stompjs": lambda brokers: program(
            brokers, ["node", f"{built}/stomp.js"], "stomp-websocket"
        ),
        "jms": lambda brokers: program(brokers, [*java, "tidelog.interop.Jms"]),
        "joram": lambda brokers: program(brokers, [*java, "tidelog.interop.Joram"]),
        "rabbitmq-java": lambda brokers: program(
            brokers, [*java, "tidelog.interop.Rabbit"]
        ),
        "rabbitmq-python": rabbitmq_python,
        "azure-python": lambda brokers: azure_sdk.run(binary, brokers),
        "azure-forwarding": lambda brokers: azure_forwarding.run(binary, brokers),
        "azure-js": azure_js,
    }
    for name in names:
        with (
            check(f"{name} on three brokers"),
            cluster(binary, enable="amqp,stomp") as brokers,
        ):
            scenarios[name](brokers)
    sys.exit(bool(failures))


if __name__ == "__main__":
    main(*sys.argv[1:])
