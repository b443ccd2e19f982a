name: go
description: Go with a module cache that outlives stops
icon: go
platform: docker
image: golang:1-bookworm
environment:
  GOPATH: /root/go
  # Replaces the PATH of the image.
  PATH: /root/go/bin:/usr/local/go/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
ports:
  web: 8080/http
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

  - Start a project with `go mod init`, or fetch one with `git clone`.
  - Let your server listen on port 8080, then open **web** on the page of the space.
