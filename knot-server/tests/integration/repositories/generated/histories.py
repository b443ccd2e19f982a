"""Generates the history of a small Compose project from a seed: edits, restarts and rebuilds, and knot's interludes."""

import json
from dataclasses import dataclass, replace
from enum import Enum
from random import Random
from typing import Any

from projects import COMPOSE, CONFIG, CONFIG_TEXT, WORKSPACE

# Each service that has its own address listens on this port.
PORT = 5432
NAMES = ["db", "postgres", "cache", "worker"]
# The `VOLUME` of each image. The two stores differ as PostgreSQL 17 and 18 do.
IMAGE_VOLUMES = {"tool-1": None, "tool-2": None, "store-1": "/srv/store/data", "store-2": "/srv/store"}
# Each image has this file, so a new volume gets it.
INITIAL = "/srv/store/data/initial"
# A file outside all volumes. Each report shows it, and then writes it again.
NOTE = "/note"
VOLUME_NAMES = ["rows", "files"]
NAMED_PATHS = ["/data", "/srv/store/data", "/srv/store"]
ANONYMOUS_PATHS = ["/cache", "/spool"]


@dataclass(frozen=True)
class Volume:
    """A named volume, or else the anonymous one that a service has at a path."""

    name: str = ""
    service: str = ""
    path: str = ""


@dataclass(frozen=True)
class Service:
    name: str
    control_port: int
    image: str
    # The value of the variable `EDITION`.
    edition: int = 1
    # The name and the path of a volume.
    named: tuple[str, str] | None = None
    # The path of an anonymous volume.
    anonymous: str | None = None
    alias: str | None = None
    # The service whose address it shares.
    host: str | None = None

    def volumes(self) -> dict[str, Volume]:
        """Returns its volumes by path, including that of its image."""
        paths = filter(None, [IMAGE_VOLUMES[self.image], self.anonymous])
        own = {path: Volume(service=self.name, path=path) for path in paths}
        return own | ({self.named[1]: Volume(self.named[0])} if self.named else {})

    def shares_volume(self, other: "Service") -> bool:
        return not set(self.volumes().values()).isdisjoint(other.volumes().values())

    def settings(self, registry: str) -> dict[str, Any]:
        mounts = [self.name == "app" and f"..:{WORKSPACE}", self.named and ":".join(self.named), self.anonymous]
        settings: dict[str, Any] = {
            "image": f"{registry}/{self.image}",
            "command": ["/bin/probe", "serve", self.name, str(self.control_port), *([] if self.host else [str(PORT)])],
            "environment": {"EDITION": str(self.edition)},
            "volumes": [mount for mount in mounts if mount],
        }
        if self.host:
            settings["network_mode"] = f"service:{self.host}"
        if self.alias:
            settings["networks"] = {"default": {"aliases": [self.alias]}}
        return settings


# The first one is `app`, which becomes the space.
Services = tuple[Service, ...]
# A command of `probe.sh` for a service.
Request = tuple[Service, list[str]]


class Action(Enum):
    START = "start"
    EDIT = "edit"
    WRITE = "write rows"
    RESTART = "restart"
    EMPTY = "empty the volumes of"
    REBUILD = "rebuild"


class Interlude(Enum):
    """An event that only knot has, and that must change nothing."""

    COPY = "copy"
    MOVE = "move"
    CONTINUE = "continue"


@dataclass
class Step:
    action: Action
    # The services that run after it.
    services: Services
    # The service to restart, or the description of an edit.
    subject: str = ""
    # The files that it writes into the checkout.
    files: tuple[tuple[str, str], ...] = ()
    # Whether each service then adds a row to each of its volumes.
    writes_rows: bool = False
    interlude: Interlude | None = None

    def __str__(self) -> str:
        text = f"{self.action.value} {self.subject}".strip()
        text += "; write rows" if self.writes_rows and self.action != Action.WRITE else ""
        return text + (f"; then knot: {self.interlude.value}" if self.interlude else "")

    def service(self) -> Service:
        """Returns the service to restart."""
        return next(one for one in self.services if one.name == self.subject)


class History:
    def __init__(self, seed: int, registry: str) -> None:
        self.name = f"history-{seed}"
        self.random = Random(seed)
        self.registry = registry
        self.persists_all = self.chance(0.5)
        self.first_home = self.random.randrange(2)
        # The services of the files in the checkout, which may be half written.
        self.edited: Services = (Service("app", 9000, "tool-1", named=("rows", "/data") if self.chance(0.15) else None),)
        self.is_half_written = False
        for _ in range(self.random.choice([1, 1, 2])):
            self.add_service()
        self.steps = [Step(Action.START, self.edited, files=self.files(), writes_rows=True)]
        # An interlude can do most harm while the files differ from what runs.
        weights = [1]
        for _ in range(self.random.randint(4, 5)):
            self.steps.append(self.next_step(self.steps[-1].services))
            weights.append(4 if self.is_half_written or self.edited != self.steps[-1].services else 2)
        for step in self.random.choices(self.steps, weights, k=self.random.randint(1, 2)):
            step.interlude = self.random.choice([*Interlude])
        known = [name for step in self.steps for one in step.services for name in [one.name, one.alias]]
        # All names that exist at some time, even if only in the files.
        self.host_names = sorted({name for name in known + [one.name for one in self.edited] if name})

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def other(self, values: list[str], current: str | None) -> str:
        return self.random.choice([value for value in values if value != current])

    def next_step(self, running: Services) -> Step:
        is_pending = self.edited != running and not self.is_half_written
        others = running[1:]
        # Under Compose, `app` would need a new container to lose a volume.
        emptiable = [one for one in others if one.volumes() and not one.shares_volume(running[0])]
        weights = {
            Action.EDIT: 1 if is_pending else 8,
            Action.REBUILD: 12 if is_pending else 0,
            Action.WRITE: 0 if self.steps[-1].writes_rows else 1,
            Action.RESTART: 2 if others else 0,
            Action.EMPTY: 2 if emptiable else 0,
        }
        action = self.random.choices([*weights], [*weights.values()])[0]
        step = Step(action, running, writes_rows=action == Action.WRITE or self.chance(0.4))
        match action:
            case Action.EDIT:
                changes = [self.change() for _ in range(self.random.randint(1, 2))]
                files = dict(self.files())
                self.is_half_written = self.chance(0.2)
                if self.is_half_written:
                    path = self.random.choice([COMPOSE, CONFIG])
                    files[path] = files[path][: len(files[path]) // 2]
                    changes.append(f"leave {path} half written")
                step.subject, step.files = f"({', '.join(changes)})", tuple(files.items())
            case Action.REBUILD:
                step.services = self.edited
            case Action.RESTART:
                step.subject = self.random.choice(others).name
            case Action.EMPTY:
                step.subject = self.random.choice(emptiable).name
        return step

    def files(self) -> tuple[tuple[str, str], ...]:
        services = {one.name: one.settings(self.registry) for one in self.edited}
        volumes: dict[str, object] = {one.named[0]: {} for one in self.edited if one.named}
        return (COMPOSE, json.dumps({"services": services, "volumes": volumes})), (CONFIG, CONFIG_TEXT)

    def free_names(self) -> list[str]:
        return [name for name in NAMES if all(name not in (one.name, one.alias) for one in self.edited)]

    def add_service(self) -> str:
        hosts = [one.name for one in self.edited[1:] if not one.host]
        service = Service(
            name=self.random.choice(self.free_names()),
            control_port=max(one.control_port for one in self.edited) + 1,
            image=self.random.choice(["store-1", "store-1", "store-2", "tool-1"]),
            named=(self.random.choice(VOLUME_NAMES), self.random.choice(NAMED_PATHS)) if self.chance(0.5) else None,
            anonymous=ANONYMOUS_PATHS[0] if self.chance(0.2) else None,
            host=self.random.choice(hosts) if hosts and self.chance(0.3) else None,
        )
        self.edited += (service,)
        return f"add {service.name}"

    def change(self) -> str:
        """Makes one change to the services, and returns its description."""
        app, *others = self.edited
        if len(others) < 2 and self.chance(0.1 if others else 0.8):
            return self.add_service()
        old = self.random.choice(others) if others and self.chance(0.85) else app
        kinds = ["image", "variable"] + ["path", "path", "volume"] * bool(old.named) + ["anonymous"] * bool(old.anonymous)
        if old != app:
            kinds += ["remove"] + ["rename"] * 3 * bool(self.free_names())
        new: Service | None = None
        match self.random.choice(kinds), old.named:
            case "image", _:
                new = replace(old, image=self.other(["tool-1", "tool-2"] if old == app else [*IMAGE_VOLUMES], old.image))
                text = f"give {old.name} the image {new.image}"
            case "variable", _:
                new, text = replace(old, edition=old.edition + 1), f"change a variable of {old.name}"
            case "path", (name, path):
                path = self.other(NAMED_PATHS, path)
                new, text = replace(old, named=(name, path)), f"mount {name} of {old.name} at {path}"
            case "volume", (name, path):
                name = self.other(VOLUME_NAMES, name)
                new, text = replace(old, named=(name, path)), f"give {old.name} the volume {name}"
            case "anonymous", _:
                new = replace(old, anonymous=self.other(ANONYMOUS_PATHS, old.anonymous))
                text = f"move the anonymous volume of {old.name} to {new.anonymous}"
            case "rename", _:
                alias = old.name if not old.host and self.chance(0.25) else None
                new = replace(old, name=self.random.choice(self.free_names()), alias=alias)
                text = f"rename {old.name} to {new.name}" + (" with its old name as an alias" if alias else "")
            case _:
                text = f"remove {old.name}"
        kept = filter(None, (new if one == old else one for one in self.edited))
        host = new.name if new else None
        self.edited = tuple(replace(one, host=host) if one.host == old.name else one for one in kept)
        return text

    def number(self, step: Step) -> int:
        return next(n for n, one in enumerate(self.steps) if one is step)

    def probe(self, step: Step, first: list[Request]) -> list[str]:
        """Returns the command that sends these requests and then prints the reports of all containers, if `app` runs it."""
        services = step.services
        requests = [(one, ["true"]) for one in services] + first
        for one in services:
            requests.append((one, ["describe", *(f"{path}/rows" for path in NAMED_PATHS + ANONYMOUS_PATHS)]))
            requests.append((one, ["note", NOTE, f"step-{self.number(step)}"]))
            requests.append((one, ["look_up", str(PORT), *self.host_names]))
        requests.append((services[0], ["md5sum", f"{WORKSPACE}/{COMPOSE}", f"{WORKSPACE}/{CONFIG}"]))
        # The first container to start fills a shared volume.
        if step.action == Action.EMPTY and sum(one.shares_volume(step.service()) for one in services) == 1:
            requests.append((step.service(), ["files", INITIAL]))
        lines = (" ".join([one.host or one.name, str(one.control_port), *words]) for one, words in requests)
        return ["/bin/probe", "ask", *lines]
