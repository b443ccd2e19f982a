# As in the starter `repository`. The test adds the name, the platform, the image and the repositories.
devcontainer: true
allow_sudo: true
any_port: true
persist: all
volumes: {home: /root}
memory: 8g
