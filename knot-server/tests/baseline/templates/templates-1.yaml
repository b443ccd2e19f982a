name: rust-dev
platform: docker
image: rust:1.95-bookworm
persist: all                  # keep all files across stops
memory: 4g
cpus: 2
ports:
  web: 8080/http
environment:
  RUST_BACKTRACE: "1"
startup_script: |
  rustup component add clippy
groups: [backend]             # an existing group; leave it out to allow all users
