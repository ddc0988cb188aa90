"""A web server that prints its process id, starts slowly, and responds with its address.

Files in its working directory control it: while `busy` exists, each request waits for 2 s, and
downloads last until `finish` exists. A signal kills it.
"""

import os
import socketserver
import time
from http.server import BaseHTTPRequestHandler

ADDRESS = os.environ["ADDRESS"]


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("content-length", 0)))
        if os.path.exists("busy"):
            time.sleep(2)

        head = f"HTTP/1.1 200 OK\r\ncontent-length: {len(ADDRESS)}\r\n\r\n"
        self.wfile.write((head + ADDRESS).encode())

    def do_GET(self) -> None:
        if self.path != "/download":
            return self.do_POST()

        self.close_connection = True
        self.wfile.write(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n.")
        while not os.path.exists("finish"):
            self.wfile.write(b".")
            time.sleep(0.2)
        self.wfile.write(b"end")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 64

    def handle_error(self, *_: object) -> None:
        """Nothing reads standard error, so tracebacks could fill its pipe."""


print(os.getpid(), flush=True)
time.sleep(float(os.environ["START_SECONDS"]))
host, port = ADDRESS.split(":")
Server((host, int(port)), Handler).serve_forever()
