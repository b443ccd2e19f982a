"""Usage: libraries.py PORT USER KEY. Prints how the SSH server on this loopback port treats AsyncSSH and paramiko.

Each line has the library, a case and its result. For the end of a channel, that is the server's messages in their order.
"""

import asyncio
import socket
import sys
import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import asyncssh  # type: ignore[import-not-found]
import paramiko  # type: ignore[import-untyped]

HOST = "127.0.0.1"
# How long a case may take, in seconds.
TIMEOUT = 30
SHOW_LINKS = "for name in current release; do [ -L $name ] && echo $name '->' $(readlink $name) && rm $name; done"
ECHO_ONCE = (
    "perl -MIO::Socket::INET -e '$| = 1; $s = IO::Socket::INET->new(LocalAddr => q(127.0.0.1), Listen => 1); "
    "print $s->sockport, qq(\\n); $c = $s->accept; print {$c} readline $c'"
)


@dataclass
class Ending:
    """A way in which a session ends. The client ends its input when the server has sent EOF, or earlier."""

    name: str
    # None for the SFTP subsystem.
    command: str | None
    has_terminal: bool = False
    input: bytes = b""
    ends_input_first: bool = False
    # Whether the program ends its output by exiting. sshd then sends EOF and the status in either order.
    is_racy: bool = False


ENDINGS = [
    Ending("exit", "exit 3", is_racy=True),
    Ending("signal", "kill -TERM $$", is_racy=True),
    Ending("terminal", "exit 4", has_terminal=True, is_racy=True),
    Ending("input ends", "cat >/dev/null", input=b"in", ends_input_first=True, is_racy=True),
    Ending("outputs close", "echo hi; exec >&- 2>&-; cat >/dev/null; exit 5"),
    Ending("stdout closes", "exec >&-; sleep 0.3; echo late >&2; exec 2>&-; cat >/dev/null"),
    Ending("background", "(while kill -0 $$; do sleep 0.05; done; sleep 0.3; echo late) 2>/dev/null & exit 6"),
    Ending("sftp ends", None, ends_input_first=True, is_racy=True),
    Ending("sftp fails", None, input=b"\xff" * 8, is_racy=True),
]


def is_openssh() -> bool:
    with socket.create_connection((HOST, int(sys.argv[1])), TIMEOUT) as connection:
        # The gateway names OpenSSH in its banner too.
        return b"knot" not in connection.recv(256)


def describe(ending: Ending, messages: list[str]) -> str:
    """Returns the messages of a channel as one line."""
    if ending.has_terminal and "eof" in messages:
        # sshd may close a terminal without EOF. A second one stays in the list.
        messages.remove("eof")
    if ending.is_racy and not ending.has_terminal and "eof" not in messages and is_openssh():
        # On a busy machine, sshd may close other channels without EOF too. A space must always send it.
        messages.insert(-1, "eof")
    if ending.is_racy and len(messages) >= 3:
        messages[-3:-1] = sorted(messages[-3:-1])
    return f"{ending.name}: {', '.join(messages)}"


class Recorder(asyncssh.SSHClientSession):  # type: ignore[misc]
    """Records the messages of a session. AsyncSSH itself disconnects after a second EOF, or data that follows EOF."""

    def __init__(self) -> None:
        self.messages: list[str] = []

    def connection_made(self, channel: Any) -> None:
        self.channel = channel

    def data_received(self, _data: bytes, kind: int | None) -> None:
        self.messages.append("stderr" if kind else "stdout")

    def eof_received(self) -> bool:
        self.messages.append("eof")
        return False

    def exit_status_received(self, status: int) -> None:
        self.messages.append(f"status {status}")

    def exit_signal_received(self, name: str, *_details: object) -> None:
        self.messages.append(f"signal {name}")

    def connection_lost(self, error: Exception | None) -> None:
        self.messages.append(f"lost: {error}" if error else "close")


async def end_with_asyncssh(connection: Any, ending: Ending) -> str:
    request = {"command": ending.command} if ending.command else {"subsystem": "sftp"}
    terminal = "xterm" if ending.has_terminal else None
    channel, recorder = await connection.create_session(Recorder, term_type=terminal, encoding=None, **request)
    if ending.input:
        channel.write(ending.input)
    if ending.ends_input_first:
        channel.write_eof()
    await channel.wait_closed()
    return describe(ending, recorder.messages)


async def with_asyncssh(port: int, user: str, key: str) -> list[str]:
    options = {"username": user, "client_keys": [key], "known_hosts": None, "config": None, "agent_path": None}
    async with (
        asyncio.timeout(TIMEOUT),
        asyncssh.connect(HOST, port, encryption_algs=["aes128-gcm@openssh.com"], **options) as connection,
    ):
        async with connection.start_sftp_client() as sftp:
            await sftp.symlink("release", "current")
        lines = [f"link: {(await connection.run(SHOW_LINKS)).stdout.strip()}"]
        for ending in ENDINGS:
            lines.append(await end_with_asyncssh(connection, ending))

        server = await connection.create_process(ECHO_ONCE)
        reader, writer = await connection.open_connection(HOST, int(await server.stdout.readline()))
        writer.write(b"echo")
        writer.write_eof()
        lines.append(f"forward: {(await reader.read()).decode()}")

        abandoned = await connection.create_process("cat")
        abandoned.close()
        await abandoned.wait_closed()
        return [*lines, f"afterwards: {(await connection.run('echo connected')).stdout.strip()}"]


def end_with_paramiko(transport: Any, ending: Ending) -> str:
    channel = transport.open_session(timeout=TIMEOUT)
    messages: list[str] = []
    has_output_ended, is_closed = threading.Event(), threading.Event()

    def request(message: Any) -> str:
        copy = paramiko.Message(message.get_remainder())
        kind, _wants_reply = copy.get_text(), copy.get_boolean()
        return f"status {copy.get_int()}" if kind == "exit-status" else f"signal {copy.get_text()}"

    # paramiko has no callbacks, and hides a second EOF. So this wraps its handlers, by the numbers of RFC 4254.
    def recording(number: int, handle: Callable[[Any, Any], None]) -> Callable[[Any, Any], None]:
        def record(receiver: Any, message: Any) -> None:
            if receiver is channel and 94 <= number <= 98:
                names = ["stdout", "stderr", "eof", "close"]
                messages.append(request(message) if number == 98 else names[number - 94])
            handle(receiver, message)
            if receiver is channel and number in (96, 97):
                has_output_ended.set()
            if receiver is channel and number == 97:
                is_closed.set()

        return record

    handlers = paramiko.Transport._channel_handler_table
    transport._channel_handler_table = {number: recording(number, handle) for number, handle in handlers.items()}
    if ending.has_terminal:
        channel.get_pty()
    try:
        if ending.command:
            channel.exec_command(ending.command)
        else:
            channel.invoke_subsystem("sftp")
    except paramiko.SSHException:
        # paramiko also raises this if the command has ended before this thread wakes up.
        if not channel.closed:
            raise
    if ending.input:
        channel.sendall(ending.input)
    if ending.ends_input_first or has_output_ended.wait(TIMEOUT):
        channel.shutdown_write()
    is_closed.wait(TIMEOUT)
    return describe(ending, messages)


def with_paramiko(port: int, user: str, key: str) -> list[str]:
    with paramiko.SSHClient() as client:
        client.set_missing_host_key_policy(paramiko.AutoAddPolicy())
        client.connect(HOST, port, user, key_filename=key, allow_agent=False, look_for_keys=False, timeout=TIMEOUT)

        def run(command: str) -> str:
            return str(client.exec_command(command, timeout=TIMEOUT)[1].read().decode().strip())

        with client.open_sftp() as sftp:
            sftp.symlink("release", "current")
        lines = [f"link: {run(SHOW_LINKS)}"]
        lines += [end_with_paramiko(client.get_transport(), ending) for ending in ENDINGS]
        return [*lines, f"afterwards: {run('echo connected')}"]


def main(port: str, user: str, key: str) -> None:
    for line in asyncio.run(with_asyncssh(int(port), user, key)):
        print("AsyncSSH", line)
    for line in with_paramiko(int(port), user, key):
        print("paramiko", line)


if __name__ == "__main__":
    main(*sys.argv[1:])
