name: box
platform: nomad
image: debian:bookworm
memory: 4g
cpus: 1
volumes:
  work: /work
