"""A webhook on loopback, which records what it accepts."""

import base64
import hashlib
import hmac
import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote_plus


class Receiver:
    def __init__(self, certificate=None):
        self.status = 200
        self.requests = []
        self.connections = 0
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def setup(self):
                super().setup()
                receiver.connections += 1

            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"])).decode()
                status = receiver.status
                if status == 200:
                    receiver.requests.append((self.path, self.headers, body))
                self.send_response(status)
                self.send_header("Location", "/redirected")
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, *_):
                pass

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*certificate)
            server.socket = context.wrap_socket(server.socket, server_side=True)
        self.url = f"{'https' if certificate else 'http'}://127.0.0.1:{server.server_port}/private-path"
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def bodies(self):
        return [body for _, _, body in self.requests]

    def records(self):
        return [record for body in self.bodies() for record in json.loads(body).get("Records", [])]

    def events(self, key):
        """Returns the types of a key's events in the order of their arrival, without repetitions."""
        records = [r for r in self.records() if unquote_plus(r["s3"]["object"]["key"]) == key]
        return [name for _, name in dict.fromkeys((r["s3"]["object"]["sequencer"], r["eventName"]) for r in records)]

    def check_signatures(self, secret):
        key = base64.b64decode(secret.removeprefix("whsec_"))
        for path, headers, body in self.requests:
            signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.{body}".encode()
            expected = base64.b64encode(hmac.digest(key, signed, hashlib.sha256)).decode()
            assert (path, headers["webhook-signature"]) == ("/private-path", f"v1,{expected}")
