name: rust
description: Stable Rust with a crate cache that outlives stops
icon: rust
platform: docker
image: rust:1-bookworm
environment:
  CARGO_HOME: /root/.cargo
  # Replaces the PATH of the image.
  PATH: /root/.cargo/bin:/usr/local/cargo/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
startup_script: |
  # `rustup update` looks for itself there.
  mkdir -p "$CARGO_HOME/bin"
  [ -e "$CARGO_HOME/bin/rustup" ] || ln -sf /usr/local/cargo/bin/rustup "$CARGO_HOME/bin/"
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

  - Start a project with `cargo new`, or fetch one with `git clone`.
  - Let your server listen on port 8080, then open **web** on the page of the space.
