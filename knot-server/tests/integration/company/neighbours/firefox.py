"""Drives a running Firefox through Marionette. The arguments are knot's address and its admin's password."""

import json
import socket
import subprocess
import sys
import time
from typing import Any

ENTER = "\ue007"
stream = socket.create_connection(("127.0.0.1", 2828), timeout=120).makefile("rwb")


def receive() -> Any:
    length = b""
    while (digit := stream.read(1)).isdigit():
        length += digit
    return json.loads(stream.read(int(length)))


def call(command: str, **parameters: object) -> Any:
    message = json.dumps([0, 1, f"WebDriver:{command}", parameters])
    stream.write(f"{len(message)}:{message}".encode())
    stream.flush()
    _, _, error, result = receive()
    if error:
        raise RuntimeError(f"{command} {parameters}: {error}")
    return result.get("value")


def until(condition: str) -> None:
    end = time.monotonic() + 60
    while not call("ExecuteScript", script=f"return Boolean({condition})"):
        if time.monotonic() > end:
            raise TimeoutError(condition, call("ExecuteScript", script="return document.body.innerText"))
        time.sleep(0.1)


def type_into(selector: str, text: str) -> None:
    call("ExecuteScript", script="document.querySelector(arguments[0]).focus()", args=[selector])
    keys = [{"type": kind, "value": key} for key in text for kind in ("keyDown", "keyUp")]
    call("PerformActions", actions=[{"type": "key", "id": "keyboard", "actions": keys}])


url, password = sys.argv[1:]
receive()
call("NewSession")
call("Navigate", url=url)
type_into("#name", "admin")
type_into("#password", password + ENTER)
until("location.pathname === '/' && document.readyState === 'complete'")
subprocess.run(["knot", "space", "create", "dev", "--template", "shell", "--start"], check=True)
until("document.querySelector('[data-space][data-observed=running]')")
call("Navigate", url=f"{url}/spaces/dev/terminal?renderer=dom")
until("document.documentElement.dataset.state === 'connected'")
type_into(".xterm-helper-textarea", "echo sum $((20 + 22))" + ENTER)
until("document.querySelector('.xterm-rows').innerText.includes('sum 42')")
