# Required. 1 to 63 lower-case letters, digits and dashes. `knot space create --template` takes this name.
name: rust-dev
# Shown to users.
description: Rust, with a cache that outlives stops
# The icon of the template and its spaces. The schema lists the names; an unknown name shows a box.
icon: rust
# Required: docker, podman, nomad, local or manual.
platform: docker
# The container image; the default tag is `latest`. Required, except on local and manual, which run no image, and on
# nomad if `job` is set. Any image works, even an empty one: knot adds the agent.
image: ${{ .var.registry }}/rust:1.95-bookworm
# Credentials for the image registry. knot stores the password encrypted and exports it as `sealed`. Applying `sealed`
# keeps the stored password.
registry: {user: builder, password: sealed}
# A program that the agent starts once, in addition to users' sessions: a list, or a string that is split as a shell
# does. The space keeps running when the program ends.
command: [sh, -c, "sleep infinity"]
# Environment variables of the command and of sessions. Names must not begin with KNOT_.
environment:
  CARGO_HOME: /cache/cargo
  BRANCH: ${{ .param.branch }}
# Ports that programs in the space listen on: NUMBER/PROTOCOL, with protocol tcp, http, https or udp. A third part
# publishes the port on the engine's host: here, port 22 of the space is port 2222 of the host.
ports:
  web: 8080/http
  ssh: 22/tcp/2222
# Whether users can open all other ports over HTTP too.
any_port: false
# Bind mounts. The key is the path in the space, the value a directory on the engine's host; `:ro` makes it read-only.
# The host policy must allow them: see "Access to the host" below. Not available on local and manual.
mounts:
  /srv/data: /data/shared:ro
# Volumes, which outlive stops: a path in the space, or a path and options. On local, the path is relative to the
# space's home directory: /work is `work` in it.
volumes:
  cache: /cache
  data: {path: "/data/${{ .space.name }}", size: 20g, keep: true}   # keep: the volume outlives the space
  # On nomad, `kind` selects what creates the volume: `host`, or `csi:` and the id of a plugin.
# The engine's network to attach to, if the host policy allows it. By default, Docker and Podman give each user a
# network, which spaces of other users cannot reach.
network: lab
# Whether programs can gain privileges, as `sudo` does, if the host policy allows it. Not available on local and manual.
allow_sudo: false
# Limits for memory (bytes, or k, m, g, t as powers of 1,024), CPUs, and processes and threads (4,096 by default). On
# local, only the number of processes is enforced, if the server is root.
memory: 4g
cpus: 1.5
max_processes: 2000
# Linux capabilities to add to the engine's defaults, if the host policy allows it, or to drop, with a leading `-`.
capabilities: [NET_ADMIN, -NET_RAW]
# Devices of the engine's host, if the host policy allows them.
devices: [/dev/kvm]
# Values that users set for each space: see "Parameters" below.
parameters:
  branch: {type: text, description: what to check out, default: main, pattern: "[a-z/-]+"}
  size: {type: choice, choices: [small, large], default: small}
  workers: {type: number, min: 1, max: 8, default: 2}
  debug: {type: bool, default: false}
  token: {type: secret, required: true}
# On nomad: the job in HCL, if the host policy allows it. By default, knot generates it from the other fields.
# job: |
#   job "x" { … }
# The agent runs the first script before the command, and the second before it stops.
startup_script: |
  git -C /cache/src switch ${{ .param.branch }}
shutdown_script: |
  sync
# Groups whose members can see and use the template. By default, all users can.
groups: [backend]
# Zones for its spaces; a leading `!` excludes a zone. By default, any zone.
zones: [athens, "!lab"]
# Access that can be turned off. All is on by default.
features: {terminal: true, ssh: true, ports: true, exec: true}
# The health check: tcp:PORT, an http:// or https:// URL, or exec: and a shell command. Without a check, a space is
# healthy if its agent is connected. `restarts` limits how often in a row an unhealthy or crashed space is restarted.
health: {check: "http://localhost:8080/", interval: 30s, timeout: 5s, failures: 3, restarts: 2}
# Stops a space that has not been used for this long: 30s, 15m, 8h, 2d. Sessions, port traffic and a busy CPU count as
# use.
idle_timeout: 2h
# Hours in which spaces run, by the day on which they begin, in the time zone of the space's owner. Spaces are stopped
# when the hours end. With `start: true`, they are also started when the hours begin.
schedule: {mon: 08:00-18:30, fri: 22:00-06:00, start: true}
# Stops a space that has been running for this long.
max_uptime: 12h
# Backups of the volumes and the home directory: after each stop, and by default whenever files change.
# `enabled: false` turns them off. The commands run in the space. See the chapter "Backups of spaces".
backup: {interval: 6h, keep: {last: 3, days: 14, weeks: 4, months: 3}, before: make dump, after: rm dump.sql}
# The number of servers that each agent connects to, from 1 to 8; 2 by default. With more, a space stays reachable
# when more servers fail.
agent_links: 3
# Whether connecting starts a stopped space, if the user may start it: over SSH, with `knot space exec`,
# `knot space terminal`, `knot cp` or `knot port-forward`, or by a request for one of its ports.
start_on_connect: true
# Whether every visitor who can open a port starts a stopped space by that. On a public port, that is anyone.
start_on_visit: false
# Whether to refuse new spaces. Existing spaces are not affected.
retired: false
# Instructions for users, in Markdown, at most 64 KiB. The template's page shows HTML as text, and images as links.
readme: |
  Your code is in `/cache/src`.
