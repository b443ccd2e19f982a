name: python
description: Python 3.13 with pip, Git and a C compiler
icon: python
platform: docker
image: python:3.13-bookworm
environment:
  # Replaces the PATH of the image. `pip install --user`, pipx and uv use the first directory.
  PATH: /root/.local/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
ports:
  web: 8000/http
# A stop keeps all files.
persist: all
volumes:
  # Files in volumes also outlive a new image.
  home: /root
memory: 2g
idle_timeout: 2h
start_on_connect: true
readme: |
  A stop keeps all files. Keep your work in `/root`: a new image resets everything else.

  - Install packages in a virtual environment: `python -m venv .venv`.
  - Let your server listen on port 8000, then open **web** on the page of the space.
