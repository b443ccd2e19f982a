name: go
description: Go with a module cache that outlives stops
icon: go
platform: docker
image: golang:1-bookworm
environment:
  GOPATH: /root/go
ports:
  web: 8080/http
volumes:
  # Only files in volumes outlive a stop.
  home: /root
memory: 4g
idle_timeout: 2h
start_on_connect: true
readme: |
  Keep your work in `/root`: everything else is reset when the space stops.

  - Start a project with `go mod init`, or fetch one with `git clone`.
  - Let your server listen on port 8080, then open **web** on the page of the space.
