name: rust-dev
platform: docker
image: rust:1.95-bookworm
