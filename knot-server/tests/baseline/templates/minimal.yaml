name: minimal
description: A plain Debian shell
icon: debian
platform: docker
image: debian:bookworm
# A stop keeps all files.
persist: all
volumes:
  # Files in volumes also outlive a new image.
  home: /root
memory: 1g
idle_timeout: 2h
start_on_connect: true
readme: |
  A stop keeps all files. Keep your work in `/root`: a new image resets everything else.

  - Install programs with `apt-get`.
