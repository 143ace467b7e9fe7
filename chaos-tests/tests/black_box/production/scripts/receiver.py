"""A CI server with a certificate of the company. It verifies webhooks as Standard Webhooks describes it."""

import base64
import hmac
import json
import pathlib
import ssl
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socket import socket


class Server(ThreadingHTTPServer):
    def get_request(self) -> tuple[socket, object]:
        print("connection")
        return super().get_request()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        secret = pathlib.Path("/mnt/webhook.secret").read_text().removeprefix("whsec_")
        signed = f"{self.headers['webhook-id']}.{self.headers['webhook-timestamp']}.".encode() + body
        expected = base64.b64encode(hmac.digest(base64.b64decode(secret), signed, "sha256")).decode()

        is_verified = self.headers["webhook-signature"] == f"v1,{expected}"
        if is_verified:
            print("verified", json.loads(body).get("subject"))
        self.send_response(204 if is_verified else 401)
        self.end_headers()


def main() -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("/mnt/company/ci.pem", "/mnt/company/ci.key")
    server = Server(("10.0.0.1", int(sys.argv[1])), Handler)
    server.socket = context.wrap_socket(server.socket, server_side=True)

    print("listening")
    server.serve_forever()


main()
