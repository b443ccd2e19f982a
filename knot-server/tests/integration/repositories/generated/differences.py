"""The deliberate differences from Compose that a history can meet. `docs/src/compose.md` names each one."""

from histories import PORT, Action, Service, Services, Step, Volume


def restarting_with(restarted: list[Service], services: Services) -> list[str]:
    """Returns the further services that knot restarts. Under Compose, they would lose their network."""
    return [one.name for one in services if one not in restarted and any(one.host == host.name for host in restarted)]


def comparable(facts: set[str], services: Services) -> set[str]:
    """Leaves out who answers the name of a service that shares an address. Only knot knows such a name."""
    return {fact for fact in facts if not any(one.host and f" {one.name}:{PORT} " in fact for one in services)}


def keeps_the_same_containers(step: Step) -> bool:
    """Returns whether both sides keep the same files outside volumes in a step.

    A rebuild resets each container, and Compose only the changed ones. For empty volumes, knot restarts the whole space.
    """
    return step.action not in (Action.REBUILD, Action.EMPTY)


def without_notes(facts: set[str]) -> set[str]:
    """Leaves out the files outside volumes."""
    return {fact for fact in facts if " remembers " not in fact}


def compose_keeps_a_removed_mount(before: Services, after: Services) -> bool:
    """Returns whether a named volume leaves the path of an image's `VOLUME`.

    A new container of Compose inherits the mount there, so it has the volume twice. knot follows the files, as Compose
    does after `down`.
    """
    named = {(one.name, one.named[1]) for one in before if one.named}
    return any((volume.service, volume.path) in named for volume in anonymous_volumes(after))


def returning_volumes(before: Services, after: Services) -> set[Volume]:
    """Returns the anonymous volumes that Compose creates. knot gives them the rows that they last had, if any."""
    return anonymous_volumes(after) - anonymous_volumes(before)


def anonymous_volumes(services: Services) -> set[Volume]:
    return {volume for one in services for volume in one.volumes().values() if not volume.name}
