name: repository
description: A git repository, set up by its devcontainer.json
icon: code
platform: docker
# Clones the repository, and runs those without a devcontainer.json.
image: buildpack-deps:bookworm-scm
any_port: true
# A stop keeps all files.
persist: all
volumes:
  # Files in volumes also outlive a new image. The checkout gets a volume of its own.
  home: /root
# Needs `knot host-policy allow sudo`.
allow_sudo: true
memory: 8g
# Or only some, such as https://git.example/team.
repositories: ["*"]
# Images and Features need `registry:HOST` in the host policy, and Dockerfiles need `build`.
devcontainer: true
# For repositories that need Docker. Their users can then take over the machine. Needs `knot host-policy allow docker`.
# allow_docker: true
idle_timeout: 2h
start_on_connect: true
readme: |
  After you change `devcontainer.json`, choose *Rebuild* on the page of your space.
