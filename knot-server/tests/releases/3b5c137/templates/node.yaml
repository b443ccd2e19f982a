name: node
description: Node.js 24 with npm, Git and a C compiler
icon: node
platform: docker
image: node:24-bookworm
ports:
  web: 3000/http
volumes:
  # Only files in volumes outlive a stop.
  home: /root
memory: 4g
idle_timeout: 2h
start_on_connect: true
readme: |
  Keep your work in `/root`: everything else is reset when the space stops.

  - Start a project with `npm init`, or fetch one with `git clone`.
  - Let your server listen on port 3000, then open **web** on the page of the space.
