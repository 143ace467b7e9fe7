"""Checks the request of a webhook. Arguments: its headers as JSON, its body, and the secrets."""

import json
import sys

from cloudevents.core.bindings.http import HTTPMessage, from_http_event
from standardwebhooks import Webhook


def verify(headers: dict[str, str], body: str, secrets: list[str]) -> None:
    for secret in secrets:
        Webhook(secret).verify(body, headers)
    if "cloudevents" in headers["content-type"]:
        event = from_http_event(HTTPMessage(headers, body.encode()))
        print(event.get_type(), event.get_subject())


verify(json.loads(sys.argv[1]), sys.argv[2], sys.argv[3:])
