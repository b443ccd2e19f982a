name: node
description: Node.js 24 with npm, Git and a C compiler
icon: node
platform: docker
image: node:24-bookworm
ports:
  web: 3000/http
# A stop keeps all files.
persist: all
volumes:
  # Files in volumes also outlive a new image.
  home: /root
memory: 4g
idle_timeout: 2h
start_on_connect: true
readme: |
  A stop keeps all files. Keep your work in `/root`: a new image resets everything else.

  - Start a project with `npm init`, or fetch one with `git clone`.
  - Let your server listen on port 3000, then open **web** on the page of the space.
