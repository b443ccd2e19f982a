"""A CSI plugin whose volumes are directories that all nodes share: csi.py DIRECTORY NODE SOCKET.

Like Ceph's RBD plugin, it needs the parameters clusterID and pool, chooses its own ids, and needs the volume's context to
stage it. To create, stage and delete, it needs the secrets userID and userKey. Like a cloud's block storage, it attaches a
volume to one node at a time. Files next to DIRECTORY/VOLUME show and change its state:

    VOLUME.node     the node to which it is attached; remove the file to detach it
    VOLUME.mount    the file system and the flags with which it was staged
    VOLUME.key      the userKey, if it is not the usual one
    VOLUME.stuck    it cannot be detached
    VOLUME.watched  it cannot be staged, as while Ceph still sees another client

Messages are encoded here, with the field numbers of version 1 of the CSI specification.
"""

import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

DIRECTORY, NODE, SOCKET = Path(sys.argv[1]), sys.argv[2], sys.argv[3].removeprefix("unix://")
CONTROLLER_SERVICE, CREATE_DELETE_VOLUME, PUBLISH_UNPUBLISH_VOLUME = 1, 1, 2
STAGE_UNSTAGE_VOLUME = 1
ID_PREFIX, USER_KEY = "0001-", "AQBsesame,of+tests=="


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number, value):
    """Encodes a number, a string or a message."""
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    value = value.encode() if isinstance(value, str) else value
    return varint(number << 3 | 2) + varint(len(value)) + value


def decode(message):
    """Returns the values of each field of a message, by number. Requests have only numbers, strings and messages."""
    rest, fields = iter(message), {}

    def number(first):
        return first if first < 128 else first & 127 | number(next(rest)) << 7

    for first in rest:
        key, value = number(first), number(next(rest))
        fields.setdefault(key >> 3, []).append(bytes(next(rest) for _ in range(value)) if key & 7 == 2 else value)
    return fields


def text(message, number):
    return message.get(number, [b""])[0].decode()


def inner(message, number):
    return decode(message.get(number, [b""])[0])


def mapping(message, number):
    return {text(entry, 1): text(entry, 2) for entry in map(decode, message.get(number, []))}


def capabilities(*kinds):
    return b"".join(field(1, field(1, field(1, kind))) for kind in kinds)


def volume(request):
    return DIRECTORY / text(request, 1).removeprefix(ID_PREFIX)


def state(request, suffix, default):
    file = volume(request).with_suffix(suffix)
    return file.read_text() if file.exists() else default


def demand(context, values, *names):
    for name in names:
        if not values.get(name):
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, f"{name} is required")


def sign_in(request, number, context):
    secrets = mapping(request, number)
    demand(context, secrets, "userID", "userKey")
    if secrets["userKey"] != state(request, ".key", USER_KEY):
        # knot must neither show the key, nor conclude that the volume is gone.
        context.abort(grpc.StatusCode.INTERNAL, f"key {secrets['userKey']} not found")


def create(request, context):
    parameters = mapping(request, 4)
    demand(context, parameters, "clusterID", "pool")
    sign_in(request, 5, context)
    volume(request).mkdir(mode=0o755, exist_ok=True)
    # A new ext4 file system has this directory.
    (volume(request) / "lost+found").mkdir(mode=0o700, exist_ok=True)
    size, name = inner(request, 2).get(1, [0])[0], text(request, 1)
    entries = (field(3, field(1, key) + field(2, value)) for key, value in {**parameters, "imageName": name}.items())
    return field(1, field(1, size) + field(2, ID_PREFIX + name) + b"".join(entries))


def delete(request, context):
    sign_in(request, 2, context)
    subprocess.run(["umount", "--quiet", volume(request)])
    shutil.rmtree(volume(request), ignore_errors=True)


def attach(request, context):
    node = text(request, 2)
    if state(request, ".node", node) != node:
        context.abort(grpc.StatusCode.FAILED_PRECONDITION, "the volume is attached to another node")
    volume(request).with_suffix(".node").write_text(node)


def detach(request, context):
    if volume(request).with_suffix(".stuck").exists():
        context.abort(grpc.StatusCode.INTERNAL, "the volume is stuck")
    if state(request, ".node", None) == text(request, 2):
        volume(request).with_suffix(".node").unlink(missing_ok=True)


def stage(request, context):
    sign_in(request, 5, context)
    demand(context, mapping(request, 6), "clusterID", "pool", "imageName")
    if volume(request).with_suffix(".watched").exists():
        context.abort(grpc.StatusCode.INTERNAL, "the image has another client")
    mount = inner(inner(request, 4), 2)
    volume(request).with_suffix(".mount").write_bytes(b" ".join(mount.get(1, []) + mount.get(2, [])))


def publish(request, _):
    # Docker is in another mount namespace, so it gets a link. A client that restarts expects a mount behind it.
    if subprocess.run(["mountpoint", "--quiet", volume(request)]).returncode != 0:
        subprocess.run(["mount", "--bind", volume(request), volume(request)], check=True)
    target = Path(text(request, 4))
    target.unlink(missing_ok=True)
    target.symlink_to(volume(request))


CALLS = {
    "Probe": lambda *_: field(1, field(1, True)),
    "GetPluginInfo": lambda *_: field(1, "disks.test") + field(2, "1.0.0"),
    "GetPluginCapabilities": lambda *_: capabilities(CONTROLLER_SERVICE),
    "ControllerGetCapabilities": lambda *_: capabilities(CREATE_DELETE_VOLUME, PUBLISH_UNPUBLISH_VOLUME),
    "ValidateVolumeCapabilities": lambda *_: b"",
    "CreateVolume": create,
    "DeleteVolume": delete,
    "ControllerPublishVolume": attach,
    "ControllerUnpublishVolume": detach,
    "NodeGetCapabilities": lambda *_: capabilities(STAGE_UNSTAGE_VOLUME),
    "NodeStageVolume": stage,
    "NodeUnstageVolume": lambda *_: b"",
    "NodeGetInfo": lambda *_: field(1, NODE),
    "NodePublishVolume": publish,
    "NodeUnpublishVolume": lambda request, _: Path(text(request, 2)).unlink(missing_ok=True),
}


class Plugin(grpc.GenericRpcHandler):
    def service(self, details):
        call = CALLS.get(details.method.rpartition("/")[2])
        return call and grpc.unary_unary_rpc_method_handler(lambda *arguments: call(*arguments) or b"", decode)


server = grpc.server(ThreadPoolExecutor(1), [Plugin()])
server.add_insecure_port(f"unix://{SOCKET}")
server.start()
server.wait_for_termination()
