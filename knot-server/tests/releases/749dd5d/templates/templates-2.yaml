# Required: 1 to 63 lower-case letters, digits and dashes.
name: rust-dev
description: Rust, with a cache that outlives stops
# The schema lists the names of icons.
icon: rust
# Required: docker, podman, nomad, local or manual.
platform: docker
# Required, except on local and manual, and on nomad with a `job`. Any image works, even an empty one.
image: ${{ .var.registry }}/rust:1.95-bookworm
# knot encrypts the password, and exports it as `sealed`. Applying `sealed` keeps it.
registry: {user: builder, password: sealed}
# When a start fetches the image: always, missing or never.
pull: always
# Whether to run the image's ENTRYPOINT. Only on docker and podman.
entrypoint: false
# A program that the agent starts once: a list, or a command line. The space keeps running when it ends.
command: [sh, -c, "sleep infinity"]
# Names must not begin with KNOT_.
environment:
  CARGO_HOME: /cache/cargo
  BRANCH: ${{ .param.branch }}
# NUMBER/PROTOCOL, with tcp, http, https or udp. A third part publishes the port on the engine's host.
ports:
  web: 8080/http
  ssh: 22/tcp/2222
# Whether users can open all other ports over HTTP too.
any_port: false
# Bind mounts*: the path in the space, and a directory of the engine's host. Not on local and manual.
mounts:
  /srv/data: /data/shared:ro
# The files that outlast a stop: `volumes`, or `all` on docker and podman.
persist: all
# Volumes outlive stops. On local, the path is below the home directory: /work is ~/work.
volumes:
  cache: /cache
  data: {path: "/data/${{ .space.name }}", size: 20g, keep: true}   # keep: the volume outlives the space
  # On nomad, `kind` selects what creates the volume: `host`, or `csi:` and the id of a plugin.
# The engine's network*. By default, Docker and Podman give each user one.
network: lab
# Whether programs can gain privileges*, as `sudo` does. Not on local and manual.
allow_sudo: false
# Limits; `max_processes` counts threads too, and is 4,096 by default. Only that applies on local, if the server is root.
memory: 4g
cpus: 1.5
max_processes: 2000
# The size of /dev/shm. Not on local and manual.
shm_size: 1g
# Linux capabilities to add*, or to drop with a leading `-`.
capabilities: [NET_ADMIN, -NET_RAW]
# Devices of the engine's host*.
devices: [/dev/kvm]
# Whether a space may run Docker inside*. Only on docker and podman.
allow_docker: false
# The engine's runtime*, and all rights of root on the host*. Only on docker and podman.
runtime: sysbox-runc
privileged: false
# Containers next to each space. Only on docker and podman.
services:
  db:
    image: postgres:18
    environment: {POSTGRES_PASSWORD: "${{ .param.token }}"}
    volumes: {data: /var/lib/postgresql}
    health: pg_isready -h 127.0.0.1
    memory: 1g
  cache: {image: "valkey/valkey:9", command: valkey-server --port 6380, user: valkey, depends_on: [db]}
# Repositories that spaces may be created from: hosts, addresses, or "*". The image must contain git.
repositories: [https://git.example/team]
# Whether to apply their devcontainer.json. It needs `allow_sudo`. Only docker and podman read the file.
devcontainer: false
# Pinned SSH keys of git hosts, as `ssh-keyscan` prints them.
known_hosts: git.example ssh-ed25519 AAAAC3NzaC1lZDI1NTE5…
# Values that users set for each space.
parameters:
  branch: {type: text, description: what to check out, default: main, pattern: "[a-z/-]+"}
  size: {type: choice, choices: [small, large], default: small}
  workers: {type: number, min: 1, max: 8, default: 2}
  debug: {type: bool, default: false}
  token: {type: secret, required: true}
# On nomad: the job in HCL*. By default, knot generates it from the other fields.
# job: |
#   job "x" { … }
# These run before the command, and before each stop.
startup_script: |
  git -C /cache/src switch ${{ .param.branch }}
shutdown_script: |
  sync
# 5m by default, and at most 24h.
startup_timeout: 20m
# Groups whose members can see and use the template. By default, all users can.
groups: [backend]
# Zones for its spaces; a leading `!` excludes a zone. By default, any zone.
zones: [athens, "!lab"]
# Access that can be turned off. All is on by default.
features: {terminal: true, ssh: true, ports: true, exec: true}
# The health check: tcp:PORT, an http:// or https:// URL, or exec: and a shell command. Without a check, a space is
# healthy if its agent is connected. `restarts` limits how often in a row an unhealthy or crashed space is restarted.
health: {check: "http://localhost:8080/", interval: 30s, timeout: 5s, failures: 3, restarts: 2}
# Stops a space that has not been used for this long.
idle_timeout: 2h
# Hours in which spaces run, by the day on which they begin, in the time zone of the space's owner. Spaces are stopped
# when the hours end. With `start: true`, they are also started when the hours begin.
schedule: {mon-thu: 08:00-18:30, fri: 22:00-06:00, start: true}
# Stops a space that has been running for this long.
max_uptime: 12h
# How long users may postpone a stop by the schedule or the maximum uptime: 1h by default, and 0s for not at all.
max_postponement: 2h
# The longest time to live of a new space, after which it is deleted. By default, spaces have none.
max_ttl: 30d
# Deletes a space that has been stopped for this long.
delete_after: 14d
# The hosts that spaces may connect to: any, none, or a list. Not together with `network`, and not on nomad and manual.
# outgoing: [git.example, "*.packages.example:443"]
# By default, files are backed up whenever they change.
backup: {keepers: false, interval: 6h, keep: {last: 3, days: 14, weeks: 4, months: 3}, before: make dump, after: rm dump.sql}
# The number of servers that each agent connects to, from 1 to 8; 2 by default.
agent_links: 3
# Whether connecting starts a stopped space, if the user may start it.
start_on_connect: true
# Whether every visitor of a port starts a stopped space. On a public port, that is anyone.
start_on_visit: false
# Whether to refuse new spaces. Existing spaces are not affected.
retired: false
# Instructions for users, in Markdown, at most 64 KiB. The template's page shows HTML as text, and images as links.
readme: |
  Your code is in `/cache/src`.
