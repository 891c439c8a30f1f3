"""Retained messages that were replaced after a change of the routes."""

from ..context import STAGES, Context
from ..mqtt import Session

EARLIER_ROUTES = {"TIDELOG_MQTT_ROUTES": "#=mqtt"}


def write_earlier(context: Context) -> None:
    writer = Session(context, "earlier").open()
    for stage in STAGES:
        writer.send(f"state/{stage}", "earlier", retain=True)
    writer.close()


def write(context: Context, stage: str) -> None:
    writer = Session(context, stage).open()
    writer.send(f"state/{stage}", "later", retain=True)
    writer.close()
