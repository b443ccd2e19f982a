name: java
description: Java 21 and Maven
icon: java
platform: docker
image: maven:3-eclipse-temurin-21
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

  - Build a project with `mvn package`.
  - Let your server listen on port 8080, then open **web** on the page of the space.
