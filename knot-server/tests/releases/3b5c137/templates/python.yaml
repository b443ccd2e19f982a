name: python
description: Python 3.13 with pip, Git and a C compiler
icon: python
platform: docker
image: python:3.13-bookworm
ports:
  web: 8000/http
volumes:
  # Only files in volumes outlive a stop.
  home: /root
memory: 2g
idle_timeout: 2h
start_on_connect: true
readme: |
  Keep your work in `/root`: everything else is reset when the space stops.

  - Install packages in a virtual environment: `python -m venv .venv`.
  - Let your server listen on port 8000, then open **web** on the page of the space.
