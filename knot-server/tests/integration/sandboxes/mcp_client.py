"""Usage: mcp_client.py KNOT CASE [REPOSITORY]. Plays a coding agent that has only `knot mcp`.

To have its server killed, it prints a line and reads one.
"""

import asyncio
import os
import sys
from typing import Any

from mcp import Client, StdioServerParameters  # type: ignore[import-not-found]


async def call(client: Any, tool: str, **arguments: object) -> Any:
    result = await client.call_tool(tool, arguments)
    assert not result.is_error, result
    return result.structured_content


async def fail(client: Any, code: str, tool: str, **arguments: object) -> Any:
    result = await client.call_tool(tool, arguments)
    error = result.structured_content
    assert result.is_error and error["error"] == code and error["message"] and error["next"], result
    return error


async def run(client: Any, space: str, command: str, **arguments: object) -> Any:
    return await call(client, "run_command", space=space, command=command, **arguments)


async def kill_server() -> None:
    await asyncio.to_thread(input, "kill\n")


async def editors(client: Any, space: str) -> None:
    conflict = """git init -q /tmp/editors && cd /tmp/editors && git config user.name bot && git config user.email bot@git.example &&
        git config core.editor false && git config sequence.editor false &&
        for n in 1 2 3; do echo $n >file && git add file && git commit -qm m$n; done &&
        ! git rebase --onto HEAD~2 HEAD~1 && git add file"""
    assert (await run(client, space, conflict))["exit_code"] == 0
    for command, subject in [
        ("git rebase --continue", "m3"),
        ("git rebase -i HEAD~1", "m3"),
        ("git -c core.editor='sed -i s/m3/m4/' commit --amend", "m4"),
        ("GIT_EDITOR='sed -i s/m4/m5/' git commit --amend", "m5"),
        ("EDITOR='sed -i s/m5/m6/' GIT_SEQUENCE_EDITOR='sed -i s/^pick/reword/' git rebase -i HEAD~1", "m6"),
        ("git -c core.editor='sed -i s/^pick/drop/' rebase -i HEAD~1", "m1"),
    ]:
        ran = await run(client, space, f"{command} >&2 && git log -1 --format=%s", directory="/tmp/editors")
        assert ran["stdout"] == f"{subject}\n", ran


async def work(client: Any, repository: str) -> None:
    assert [one["name"] for one in (await call(client, "list_templates"))["templates"]] == ["sandbox"]
    created = await call(client, "create_space", repository=repository, key="first")
    assert created["state"] == "running" and created["deleted_at"], created
    assert (await call(client, "create_space", repository=repository, key="first"))["id"] == created["id"]
    app = created["name"]
    failed = await run(client, app, "./test")
    assert (failed["exit_code"], failed["stderr"]) == (3, "wrong answer\n"), failed
    assert (await call(client, "read_file", space=app, path="answer"))["content"] == "41\n"
    await call(client, "edit_file", space=app, path="answer", old_text="41", new_text="42")
    assert (await run(client, app, "./test"))["exit_code"] == 0
    assert {"name": "answer", "kind": "file", "size": 3} in (await call(client, "list_files", space=app))["entries"]

    await editors(client, app)

    await run(client, app, "echo old >/dev/shm/keep; head -c 200000000 /dev/zero >/dev/shm/full")
    await fail(client, "operation_failed", "write_file", space=app, path="/dev/shm/keep", content="x" * 40_000)
    assert (await run(client, app, "cd /dev/shm && rm full && ls -A | grep -v ^.knot- && cat keep"))["stdout"] == "keep\nold\n"
    # No other file can take the place of a mount.
    for name in ["a-long-name" * 9, "short"]:
        await call(client, "write_file", space=app, path="/etc/hostname", content=name)
        assert (await call(client, "read_file", space=app, path="/etc/hostname"))["content"] == name

    await kill_server()
    await call(client, "copy_space", space=app, name="other")
    assert (await run(client, "other", "./test && git fetch"))["exit_code"] == 0
    await call(client, "write_file", space="other", path="answer", content="43\n")
    assert [(await run(client, space, "./test"))["exit_code"] for space in [app, "other"]] == [0, 3]
    await fail(client, "quota_exceeded", "create_space")

    server = await call(client, "start_command", space="other", name="web", command="busybox httpd -fvv -p 8000")
    page = await call(client, "read_port", space="other", port=8000, path="/answer")
    assert (page["status"], page["body"]) == (200, "43\n"), page
    ended = await call(client, "read_command", space="other", terminal=server["terminal"], timeout=1)
    assert ended["running"] and "/answer" in ended["output"], ended
    ended = await call(client, "stop_command", space="other", terminal=server["terminal"])
    assert not ended["running"], ended

    assert (await run(client, app, "id -u"))["stdout"] == "0\n"
    await fail(client, "not_found", "run_command", space="private", command="true")
    found = await run(client, app, "env; cat /proc/[0-9]*/environ")
    assert not found["cut"] and "withheld-key" not in found["stdout"], found
    assert "may not connect" in (await run(client, app, "curl -s http://stranger.example/"))["stdout"]
    log = (await call(client, "read_logs", space=app, setup=True))["log"]
    assert "the container was started" in log and "given-token" not in log, log

    await run(client, "other", "sleep 600 >/dev/null 2>&1 &")
    await call(client, "start_space", space="other", restart=True)
    assert (await run(client, "other", "pidof sleep || cat answer"))["stdout"] == "43\n"

    await call(client, "delete_space", space="other")
    await call(client, "delete_space", space=app)
    # Its time may end before its start does.
    await client.call_tool("create_space", {"name": "brief", "ttl": "3s", "timeout": 1})
    assert len((await call(client, "list_spaces"))["spaces"]) == 1
    while (await call(client, "list_spaces"))["spaces"]:
        await asyncio.sleep(0.2)


async def interruption(client: Any) -> None:
    box = (await call(client, "create_space"))["name"]
    flood = await run(client, box, "echo first; seq 1000000; echo last")
    assert flood["cut"] and flood["next"] and len(flood["stdout"]) < 40_000
    assert flood["stdout"].startswith("first\n") and flood["stdout"].endswith("last\n")
    late = await run(client, box, "echo before; sleep 600", timeout=1)
    assert late["timed_out"] and late["stdout"] == "before\n", late
    assert (await run(client, box, "cat", stdin="größer"))["stdout"] == "größer"
    text = "€" * 30_000
    await call(client, "write_file", space=box, path="new/long", content=text)
    first = await call(client, "read_file", space=box, path="new/long")
    rest = await call(client, "read_file", space=box, path="new/long", offset=first["next_offset"])
    assert first["cut"] and not rest["cut"] and first["content"] + rest["content"] == text
    assert "`command`" in (await fail(client, "usage", "run_command", space=box))["message"]

    command = "echo ran >>count; echo before; until test -e go; do sleep 0.1; done; echo after"
    running = asyncio.create_task(run(client, box, command))
    await run(client, box, "until test -s count; do sleep 0.1; done")
    await kill_server()
    await run(client, box, "touch go")
    ended = await running
    assert (ended["exit_code"], ended["stdout"]) == (0, "before\nafter\n"), ended
    assert (await run(client, box, "cat count"))["stdout"] == "ran\n"


async def files(client: Any) -> None:
    await run(client, "box", "seq -f 'line %g.' 30000 >long; chmod 750 long; ln -s long link")
    await fail(client, "usage", "edit_file", space="box", path="link", old_text="line 2619", new_text="")
    await asyncio.gather(*(
        call(client, "edit_file", space="box", path="link", old_text=f"line {n}.", new_text="new") for n in [26190, 26191]
    ))
    part = await call(client, "read_file", space="box", path="long", line=26189, lines=3)
    assert (part["content"], part["next_line"], part["total_lines"]) == ("line 26189.\nnew\nnew\n", 26192, 30000), part
    assert (await run(client, "box", "[[ -L link ]] && stat -c %a long"))["stdout"] == "750\n"


async def commands(client: Any) -> None:
    for environment, editor in [({}, "true\n"), ({"EDITOR": "ed"}, "ed\n")]:
        assert (await run(client, "box", "echo $EDITOR", environment=environment))["stdout"] == editor
    left = await run(client, "box", "nohup sleep 600 & echo $!")
    assert not left["timed_out"] and (await run(client, "box", f"kill {left['stdout']}"))["exit_code"] == 0, left
    late = await run(client, "box", "timeout 900 sleep 704 | tail", timeout=1)
    assert late["timed_out"] and (await run(client, "box", "pgrep -fx 'sleep 704'"))["exit_code"] == 1, late

    await call(client, "start_command", space="box", name="ask", command='read -r a; echo "$a $PAGER"', timeout=0)
    await kill_server()
    typed = await call(client, "send_input", space="box", terminal="ask", text="yes\n", timeout=50)
    assert typed["exit_code"] == 0 and "yes cat" in typed["output"], typed

    await call(client, "start_command", space="box", name="flood", command="seq -f %0150g 15000", timeout=50)
    page = await call(client, "read_command", space="box", terminal="flood", length=30_000)
    assert page["cut"] and page["output"].count("\n") > 150 and page["offset"] == page["first_offset"] + 30_000, page

    for name in ["first", "second"]:
        await call(client, "start_command", space="box", name=name, command="sleep 600", timeout=0)
    assert not (await call(client, "stop_command", space="box", terminal="first", timeout=50))["running"]
    listed = (await call(client, "list_commands", space="box"))["commands"]
    assert [one["name"] for one in listed if one["running"]] == ["second"] and len(listed) == 4, listed

    await call(client, "extend_space", space="box", by="10m")
    for tool, state in [("stop_space", "stopped"), ("start_space", "running")]:
        assert (await call(client, tool, space="box"))["state"] == state
        gone = await fail(client, "operation_failed", "read_command", space="box", terminal="second")
        assert "the space was stopped" in gone["message"], gone


async def main(knot: str, case: str, *arguments: str) -> None:
    server = StdioServerParameters(command=knot, args=["mcp"], env=dict(os.environ))
    mode, version = ("legacy", "2025-11-25") if case == "interruption" else ("auto", "2026-07-28")
    async with Client(server, mode=mode) as client:
        assert client.protocol_version == version
        # The SDK checks each result against the schema of its tool.
        assert all(tool.description and tool.output_schema for tool in (await client.list_tools()).tools)
        if case == "tools":
            await files(client)
            await commands(client)
        else:
            await (work(client, *arguments) if case == "work" else interruption(client))


asyncio.run(main(*sys.argv[1:]))
