name: java
description: Java 21 and Maven
icon: java
platform: docker
image: maven:3-eclipse-temurin-21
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

  - Build a project with `mvn package`.
  - Let your server listen on port 8080, then open **web** on the page of the space.
