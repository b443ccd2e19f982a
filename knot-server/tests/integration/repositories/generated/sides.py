"""Plays the steps of a history with Docker Compose or with knot, and reports the facts after each one."""

import json
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import differences
from histories import Action, History, Interlude, Request, Services, Step, Volume
from projects import COMPOSE, WORKSPACE
from runs import Failure, Site, run, write

SERVERS = ["alpha", "beta"]
# The cause of an unused volume.
# A script that writes pairs of a path and a text until `--`, and then runs the rest of its arguments.
WRITE_FILES = 'while [ "$1" != -- ]; do printf %s "$2" >"$1"; shift 2; done; shift; exec "$@"'


def template_name(persists_all: bool, has_backups: bool) -> str:
    return "history" + "-all" * persists_all + "-backups" * has_backups


def step_command(history: History, step: Step, first: list[Request]) -> list[str]:
    """Returns the one command in `app` that edits the files of a step, writes its rows, and reports."""
    requests, number = [*first], history.number(step)
    for one in step.services if step.writes_rows else ():
        requests += [(one, ["append", f"{path}/rows", f"step-{number}-{one.name}{path}"]) for path in one.volumes()]
    files = [part for path, text in step.files if step.action == Action.EDIT for part in [f"{WORKSPACE}/{path}", text]]
    return ["sh", "-ec", WRITE_FILES, "sh", *files, "--", *history.probe(step, requests)]


class Starts:
    """Turns the ids of the containers' starts into facts that both sides can share."""

    def __init__(self) -> None:
        self.seen: set[str] = set()

    def facts(self, report: str, may_all_restart: bool) -> set[str]:
        lines = set(report.splitlines())
        starts = {line for line in lines if re.fullmatch(r"\S+ started \S+", line)}
        new, self.seen = starts - self.seen, starts
        return lines - starts | {f"{line.split()[0]} has restarted" for line in new if not may_all_restart}


def restarts_all(step: Step) -> bool:
    """Returns whether knot starts each container. Compose leaves those alone whose settings and volumes are the same."""
    return step.action in (Action.START, Action.REBUILD, Action.EMPTY)


@dataclass
class Expectation:
    facts: set[str]
    # The rows of the volumes that no service mounts.
    unmounted_rows: set[str]


@dataclass
class ComposeSide:
    site: Site
    history: History
    directory: str
    services: Services = ()
    # The rows that each volume has shown last, or has got since.
    rows: dict[Volume, set[str]] = field(default_factory=dict)
    starts: Starts = field(default_factory=Starts)

    def compose(self, *arguments: str) -> str:
        """Runs Compose with the file of the last `up`, since it refuses a half-written one even for a restart."""
        project = [f"--project-name={self.history.name}", f"--project-directory={Path(self.directory, COMPOSE).parent}"]
        # Two containers that start at once can both try to create a mount point.
        return run(self.site.compose, "--parallel=1", *project, f"--file={self.directory}/applied.yaml", *arguments)

    def play(self, step: Step) -> Expectation:
        refilled: set[Volume] = set()
        match step.action:
            case Action.START:
                write(self.directory, dict(step.files))
                self.up(step)
            case Action.REBUILD:
                refilled = self.up(step)
            case Action.RESTART:
                self.compose("restart", step.subject)
                if others := differences.restarting_with([step.service()], step.services):
                    self.compose("restart", *others)
            case Action.EMPTY:
                refilled = self.empty(step)
        self.services = step.services
        mounts = [(one, path, volume) for one in step.services for path, volume in one.volumes().items()]
        refills = [
            (one, ["append", f"{path}/rows", *self.rows[volume]])
            for one, path, volume in mounts
            if volume in refilled and self.rows.get(volume)
        ]
        report = run("docker", "exec", f"{self.history.name}-app-1", *step_command(self.history, step, refills))
        facts = self.starts.facts(report, restarts_all(step))
        project = f"--filter=label=com.docker.compose.project={self.history.name}"
        facts |= set(run("docker", "ps", project, '--format={{.Label "com.docker.compose.service"}} is running').splitlines())
        for one, path, volume in mounts:
            start = f"{one.name} reads {path}/rows:"
            self.rows[volume] = {fact.removeprefix(start) for fact in facts if fact.startswith(start)}
        unmounted = self.rows.keys() - {volume for _, _, volume in mounts}
        return Expectation(facts, {row for volume in unmounted for row in self.rows[volume]})

    def up(self, step: Step) -> set[Volume]:
        """Applies the files. Returns the volumes that must get their rows back."""
        before = self.services
        if differences.compose_keeps_a_removed_mount(before, step.services):
            self.compose("down")
            before = ()
        shutil.copy(Path(self.directory, COMPOSE), Path(self.directory, "applied.yaml"))
        self.compose("up", "--detach", "--remove-orphans")
        return differences.returning_volumes(before, step.services)

    def empty(self, step: Step) -> set[Volume]:
        """Deletes the volumes of a service, which needs new containers for all their users. Returns what else these lose."""
        service = step.service()
        users = [one for one in step.services if one.shares_volume(service)]
        names = [one.name for one in users] + differences.restarting_with(users, step.services)
        self.compose("rm", "--stop", "--force", "--volumes", *names)
        if service.named:
            run("docker", "volume", "rm", f"{self.history.name}_{service.named[0]}")
        self.compose("up", "--detach", *names)
        others = tuple(one for one in step.services if one != service and one.name in names)
        return differences.anonymous_volumes(others)


@contextmanager
def compose_side(site: Site, history: History) -> Iterator[ComposeSide]:
    with TemporaryDirectory() as directory:
        try:
            yield ComposeSide(site, history, directory)
        finally:
            run(site.compose, f"--project-name={history.name}", "down", "--volumes", "--timeout=0", check=False)


class KnotSide:
    def __init__(self, site: Site, history: History) -> None:
        self.site = site
        self.history = history
        # Each copy takes the place of its original.
        self.name = history.name
        self.starts = Starts()

    def space(self, verb: str, *arguments: str) -> str:
        return run(self.site.knot, "space", verb, self.name, *arguments)

    def show(self) -> Any:
        return json.loads(self.space("show", "--json"))

    def play(self, step: Step) -> set[str]:
        history = self.history
        match step.action:
            case Action.START:
                has_backups = any(one.interlude == Interlude.CONTINUE for one in history.steps)
                source = ["--template", template_name(history.persists_all, has_backups), "--repo", f"{self.site.git_url}/{history.name}"]
                self.space("create", *source, "--server", SERVERS[history.first_home], "--wait=setup")
            case Action.REBUILD:
                self.space("rebuild", "--wait=setup")
            case Action.RESTART:
                self.space("restart", "--service", step.subject)
            case Action.EMPTY:
                self.space("restart", "--service", step.subject, "--empty-volumes")
        return self.facts(step_command(history, step, []), restarts_all(step))

    def interrupt(self, step: Step) -> set[str]:
        """Plays the interlude of a step."""
        other = SERVERS[1 - SERVERS.index(self.show()["home"])]
        match step.interlude:
            case Interlude.COPY:
                original, self.name = self.name, f"{self.name}-copy"
                try:
                    run(self.site.knot, "space", "copy", original, self.name, "--wait=setup")
                finally:
                    run(self.site.knot, "space", "delete", original, "--yes")
            case Interlude.MOVE:
                self.space("move", "--to", other, "--wait=setup")
            case Interlude.CONTINUE:
                # The same request as that of `knot space continue`, which would need a dead server.
                backup = json.loads(run(self.site.knot, "backup", "now", self.name, "--json"))["id"]
                self.space("recover", "--force", "--to", other, "--backup", backup, "--wait=setup")
        return self.facts(self.history.probe(step, []), may_all_restart=True)

    def facts(self, command: list[str], may_all_restart: bool) -> set[str]:
        facts = self.starts.facts(self.space("exec", "--", *command), may_all_restart)
        space = self.show()
        facts.add(f"app is {space['observed']}")
        facts |= {f"{one['name']} is {one['state']}" for one in space["setup"].get("service_states", [])}
        return facts | {f"problem: {problem}" for problem in space["setup"]["problems"]}

    def unused_rows(self) -> set[str]:
        """Returns the rows that the owner can read in the volumes that both the space and the list name as unused."""
        space, volumes = self.show(), json.loads(run(self.site.knot, "volume", "ls", "--json"))["volumes"]
        unused = {one["name"] for one in volumes if one["space_id"] == space["id"] and one["unused"]}
        named = unused & set(re.findall(r"[\w-]+", json.dumps(space)))
        files = [f"/.volumes/{name}/rows" for name in named]
        return set(self.space("exec", "--", "sh", "-c", 'cat /dev/null "$@" || true', "sh", *files).split())


@contextmanager
def knot_side(site: Site, history: History) -> Iterator[KnotSide]:
    side, repository = KnotSide(site, history), site.commit(history.name, dict(history.steps[0].files))
    try:
        yield side
    except Failure as failure:
        log = run(site.knot, "space", "logs", side.name, "--provision", check=False)
        raise Failure(f"{failure}\n{log[-3000:]}") from failure
    finally:
        run(site.knot, "space", "delete", side.name, "--yes", check=False)
        shutil.rmtree(repository)
