"""Usage: packages.py ADDRESS. Serves the package `demo` to pip and npm, over HTTPS as *.packages.example.

It writes its files and `certificate.pem` into the working directory, and prints a line when it listens.
"""

import io
import json
import ssl
import subprocess
import sys
import tarfile
import zipfile
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

ROOT = Path("public")


class Handler(SimpleHTTPRequestHandler):
    def log_message(self, format: str, *args: object) -> None:
        pass


def write_wheel() -> None:
    directory = ROOT / "simple/demo"
    directory.mkdir(parents=True)
    with zipfile.ZipFile(directory / "demo-1-py3-none-any.whl", "w") as wheel:
        wheel.writestr("demo.py", "print('from pip')")
        wheel.writestr("demo-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: demo\nVersion: 1\n")
        wheel.writestr("demo-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr("demo-1.dist-info/RECORD", "")


def write_npm_package() -> None:
    package = {"name": "demo", "version": "1.0.0"}
    with tarfile.open(ROOT / "demo.tgz", "w:gz") as archive:
        for name, text in [("package.json", json.dumps(package)), ("index.js", "console.log('from npm')")]:
            entry = tarfile.TarInfo(f"package/{name}")
            entry.size = len(text)
            archive.addfile(entry, io.BytesIO(text.encode()))
    version = {**package, "dist": {"tarball": "https://files.packages.example/demo.tgz"}}
    index = {"name": "demo", "dist-tags": {"latest": "1.0.0"}, "versions": {"1.0.0": version}}
    (ROOT / "demo").write_text(json.dumps(index))


def main() -> None:
    write_wheel()
    write_npm_package()
    (ROOT / "hello").write_text("from curl\n")
    request = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out certificate.pem "
        "-subj /CN=packages -addext subjectAltName=DNS:*.packages.example"
    )
    subprocess.run(request.split(), check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("certificate.pem", "key.pem")
    # Binding would look up the name of the address.
    server = ThreadingHTTPServer((sys.argv[1], 443), partial(Handler, directory=str(ROOT)), bind_and_activate=False)
    server.socket.bind(server.server_address)
    server.socket.listen()
    server.socket = context.wrap_socket(server.socket, server_side=True)
    print(flush=True)
    server.serve_forever()


main()
