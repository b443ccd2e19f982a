"""Generates a small Compose project from a seed. What its containers see does not depend on the order of their start."""

import json
from dataclasses import dataclass, field
from random import Random
from typing import Any

COMPOSE = ".devcontainer/compose.yaml"
CONFIG = ".devcontainer/devcontainer.json"
WORKSPACE = "/workspaces/app"
CONFIG_TEXT = json.dumps({"dockerComposeFile": "compose.yaml", "service": "app", "workspaceFolder": WORKSPACE})
# There are few ports, sources and targets, so that services often choose the same.
PORTS = [3000, 5432, 6380]
TARGETS = ["/app", "/data", "/srv/web", "/var/lib/store", "/var/log/app"]
DIRECTORIES = ["../web", "../web/config", "../fixtures", "./editor"]
MISSING = ["../logs", "../build/dist", "../web/uploads"]
FILES = ["../notes", "./database.yml"]
COMMITTED = [
    "notes", "config/settings.yml", "fixtures/rows", "web/index", "web/settings.yml", "web/config/settings.yml",
    ".devcontainer/database.yml", ".devcontainer/editor/keys",
]
IMAGE_FILES = ["/app/index", "/app/node_modules/package", "/var/lib/store/initial", "/etc/app/settings.yml"]
# The instructions of the images in the registry, by name.
IMAGES = {"plain": [], "dashboard": ["EXPOSE 3000"], "database": ["EXPOSE 5432", "VOLUME /var/lib/store"]}


@dataclass
class Service:
    name: str
    control_port: int
    # The service whose address it has.
    host: str
    settings: dict[str, Any] = field(default_factory=dict)
    targets: list[str] = field(default_factory=list)
    # Host names that only this service knows.
    links: list[str] = field(default_factory=list)


class Project:
    def __init__(self, seed: int, registry: str) -> None:
        self.name = f"seed-{seed}"
        self.random = Random(seed)
        self.registry = registry
        self.files = {path: f"committed {path}\n" for path in COMMITTED}
        names = ["app", *self.random.sample(["db", "test-db", "cache", "worker"], self.random.choice([1, 2, 2, 3]))]
        self.services = [Service(name, 9000 + n, name) for n, name in enumerate(names)]
        self.host_names = ["localhost", *names]
        self.built_images: list[str] = []
        # The services whose image another build needs.
        self.bases: list[str] = []
        # The named volumes, each with the only target from which an image may fill it.
        self.volumes: dict[str, str | None] = {}

        # A service depends only on earlier ones, so there is no circle.
        order = self.random.sample(self.services, len(names))
        free_ports = {name: self.random.sample(PORTS, len(PORTS)) for name in names}
        for n, service in enumerate(order):
            self.add_network(service, order[:n])
            self.add_ports(service, free_ports[service.host])
            self.add_mounts(service)
            service.settings["image"] = self.any_image()
        if self.chance(0.3):
            self.add_builds(*self.random.sample(self.services, 2))
        services = {service.name: service.settings for service in self.services}
        self.files[COMPOSE] = json.dumps({"services": services, "volumes": {name: {} for name in self.volumes}}, indent=2)
        self.files[CONFIG] = CONFIG_TEXT

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def any_image(self) -> str:
        return f"{self.registry}/{self.random.choice([*IMAGES])}"

    def add_network(self, service: Service, earlier: list[Service]) -> None:
        settings = service.settings
        if earlier and self.chance(0.3):
            other = self.random.choice(earlier)
            service.host = other.host
            settings["network_mode"] = f"service:{other.name}"
            return
        for key in ["networks", "hostname", "container_name"]:
            if self.chance(0.25):
                name = f"{service.name}-{key.replace('_', '-')}"
                settings[key] = {"default": {"aliases": [name]}} if key == "networks" else name
                self.host_names.append(name)
        if earlier and self.chance(0.2):
            service.links.append(f"link-of-{service.name}")
            settings["links"] = [f"{self.random.choice(earlier).host}:{service.links[0]}"]
        elif earlier and self.chance(0.3):
            settings["depends_on"] = [self.random.choice(earlier).name]

    def add_ports(self, service: Service, free: list[int]) -> None:
        ports = [str(free.pop()) for _ in range(min(len(free), self.random.randint(1, 2)))]
        addresses = [f"127.0.0.1:{port}" if self.chance(0.15) else port for port in ports]
        service.settings["command"] = ["/bin/probe", "serve", service.name, str(service.control_port), *addresses]
        if service.host == service.name and self.chance(0.4):
            published = [f"127.0.0.1::{port}" for port in ports]
            service.settings |= {"ports": published} if self.chance(0.4) else {"expose": ports}
        # Neither may change where traffic goes.
        if self.chance(0.3):
            service.settings["environment"] = {"DB_PORT": str(self.random.choice(PORTS))}
        if self.chance(0.2):
            service.settings["restart"] = "unless-stopped"

    def add_mounts(self, service: Service) -> None:
        service.settings["volumes"] = []
        if service.name == "app" or self.chance(0.2):
            self.mount(service, "..", WORKSPACE)
            self.nest(service, WORKSPACE)
        for target in self.random.sample(TARGETS, self.random.randint(0, 2)):
            self.mount_directory(service, target)
        if self.chance(0.2):
            self.mount(service, self.random.choice(FILES), "/etc/app/settings.yml", self.chance(0.5))
        self.random.shuffle(service.settings["volumes"])

    def mount_directory(self, service: Service, target: str) -> None:
        kinds = [DIRECTORIES, MISSING, self.free_volumes(service, target) or [""], [""]]
        source = self.random.choice(self.random.choices(kinds, [4, 2, 3, 2])[0])
        is_read_only = bool(source) and self.chance(0.15)
        self.mount(service, source, target, is_read_only)
        # The engine cannot create a mount point in a read-only mount.
        if not is_read_only and len(service.targets) < 4:
            self.nest(service, target)

    def free_volumes(self, service: Service, target: str) -> list[str]:
        used = [mount.split(":")[0] for mount in service.settings["volumes"]]
        names = [name for name in ["shared", "other"] if name not in used]
        return [name for name in names if not is_in_image(target) or self.volumes.get(name) in (None, target)]

    def nest(self, service: Service, outer: str) -> None:
        if self.chance(0.35):
            self.mount_directory(service, f"{outer}/{self.random.choice(['node_modules', 'node_modules', 'config', 'tmp/cache'])}")
        elif self.chance(0.25):
            inner = self.random.choice(["settings.yml", "config/settings.yml"])
            self.mount(service, self.random.choice(FILES), f"{outer}/{inner}", self.chance(0.3))

    def mount(self, service: Service, source: str, target: str, is_read_only: bool = False) -> None:
        mount = ":".join(filter(None, [source, target, "ro" if is_read_only else ""]))
        service.settings["volumes"].append(mount)
        service.targets.append(target)
        if source.isalpha():
            self.volumes[source] = target if is_in_image(target) else self.volumes.get(source)

    def add_builds(self, builder: Service, user: Service) -> None:
        image = self.build(builder, f"FROM {self.any_image()}")
        match self.random.choice(["image", "never", "same build", "FROM", "COPY"]):
            case "image":
                user.settings["image"] = image
            case "never":
                user.settings |= {"image": image, "pull_policy": "never"}
            case "same build":
                del user.settings["image"]
                user.settings["build"] = builder.settings["build"]
                self.built_images.append(f"{self.name}-{user.name}")
            case kind:
                copy = f"FROM {self.any_image()}\nCOPY --from={image} /built /built/copied"
                self.build(user, f"FROM {image}" if kind == "FROM" else copy)
                self.bases.append(builder.name)

    def build(self, service: Service, beginning: str) -> str:
        """Gives a service a build, and returns the name of its image, which the registry lacks."""
        name, image = service.name, f"{self.registry}/{self.name}-{service.name}"
        self.files[f".devcontainer/{name}/Dockerfile"] = f"{beginning}\nCOPY stamp /built/{name}\n"
        self.files[f".devcontainer/{name}/stamp"] = f"built for {self.name}\n"
        service.settings |= {"image": image, "build": f"./{name}"}
        self.built_images.append(image)
        return image

    def probe(self) -> list[str]:
        """Returns the command that prints the reports of all containers, if `app` runs it."""
        requests = [(one, ["true"]) for one in self.services]
        requests += [(one, ["mark", *one.targets]) for one in self.services]
        for one in self.services:
            requests.append((one, ["files", WORKSPACE, *TARGETS, "/etc/app", "/built"]))
            requests.append((one, ["call", *(f"{name}:{port}" for name in self.host_names + one.links for port in PORTS)]))
        return ["/bin/probe", "ask", *(" ".join([one.host, str(one.control_port), *words]) for one, words in requests)]


def is_in_image(directory: str) -> bool:
    return any(file.startswith(f"{directory}/") for file in IMAGE_FILES)
