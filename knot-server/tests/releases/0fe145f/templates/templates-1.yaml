# Needed: what `--template` takes. 1 to 63 lower-case letters, digits and dashes.
name: rust-dev
# For people. Changing it marks no space.
description: Rust, with a cache that outlives stops
# Needed: docker, podman, nomad, local or manual.
platform: docker
# The container image; without a tag, :latest. Needed, but for local and manual, which run none,
# and for nomad with a job. Any image works, an empty one included: knot puts the agent in.
image: ${{ .var.registry }}/rust:1.95-bookworm
# Who the image's registry is asked as. The password is stored sealed; `sealed` leaves it as it is.
registry: {user: builder, password: sealed}
# A program that the agent starts once, beside people's sessions: a list, or one text, which is split
# as a shell splits it. The space does not end with it.
command: [sh, -c, "sleep infinity"]
# Variables of sessions and the command. None begins with KNOT_.
environment:
  CARGO_HOME: /cache/cargo
  BRANCH: ${{ .param.branch }}
# Ports that programs in the space listen on: number/protocol (tcp, http, https, udp), and after
# another / the port of the engine's machine that the engine publishes it as.
ports:
  web: 8080/http
  ssh: 22/tcp/2222
# Whether all other ports may be opened over HTTP too.
any_port: false
# Folders of the engine's machine, by where they are seen; :ro to read only. Not for local and manual.
mounts:
  /srv/data: /data/shared:ro
# Volumes: where they are seen, or more. They outlive stops. On local, /work is `work` in the space's home.
volumes:
  cache: /cache
  data: {path: "/data/${{ .space.name }}", size: 20g, keep: true}   # keep: stays when the space is deleted
  # kind, for nomad: host, or csi: and a plugin's id
# The engine's network; left out, the driver's choice.
network: lab
# The most memory (bytes, or k, m, g, t of 1,024 each) and processors. Not enforced by local.
memory: 4g
cpus: 1.5
# Linux capabilities to have beyond the engine's choice; after a -, not to have.
capabilities: [NET_ADMIN, -NET_RAW]
devices: [/dev/kvm]
# What a space's maker is asked for.
parameters:
  branch: {type: text, description: what to check out, default: main, pattern: "[a-z/-]+"}
  size: {type: choice, choices: [small, large], default: small}
  workers: {type: number, least: 1, most: 8, default: 2}
  debug: {type: bool, default: false}
  token: {type: secret, required: true}
# For nomad: the job in HCL; left out, one is made of the other fields.
# job: |
#   job "x" { … }
# Run by the agent before the command, and before it stops.
startup_script: |
  git -C /cache/src switch ${{ .param.branch }}
shutdown_script: |
  sync
# Who may see and use it; left out, everybody.
groups: [backend]
# Where its spaces are placed; after a !, where not; left out, anywhere.
zones: [athens, "!lab"]
# What people may do in its spaces; what is left out is on.
features: {terminal: true, ssh: true, ports: true, exec: true}
# How it is seen whether a space is well: tcp:PORT, http://…, https://…, or exec: and a shell command.
# Left out, a linked agent is enough. restarts: how often in a row an unwell space is restarted.
health: {check: "http://localhost:8080/", interval: 30s, timeout: 5s, failures: 3, restarts: 2}
# A space without activity is stopped after this time: 30s, 15m, 8h, 2d.
idle_stop: 2h
# When spaces run, by the day they start on, in their owner's time zone; start: whether it starts them too.
schedule: {mon: 08:00-18:30, fri: 22:00-06:00, start: true}
# A running space is stopped after this time.
max_uptime: 12h
# To how many servers its spaces' agents are linked; 2 where it is not said. More survive the loss of more.
links: 3
# Whether a stopped space is started by an SSH connection, a `knot` command that goes into it (`space exec`,
# `space terminal`, `cp`, `port-forward`), or a request for a port, of somebody who may start it.
start_on_connect: true
# Whether it is started by anybody's request for a port that they may open: everybody's, where it is public.
start_on_visit: false
# Whether no new spaces are made from it.
retired: false
