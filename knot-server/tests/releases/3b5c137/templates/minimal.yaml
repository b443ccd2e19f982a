name: minimal
description: A plain Debian shell
icon: debian
platform: docker
image: debian:bookworm
volumes:
  # Only files in volumes outlive a stop.
  home: /root
memory: 1g
idle_timeout: 2h
start_on_connect: true
readme: |
  Keep your work in `/root`: everything else is reset when the space stops.

  - Install programs with `apt-get`. To have them after each start, add a `startup_script` to the template.
