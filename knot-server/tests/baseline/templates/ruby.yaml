name: ruby
description: Ruby 3.4 with Bundler, Git and a C compiler
icon: ruby
platform: docker
image: ruby:3.4-bookworm
environment:
  GEM_HOME: /root/.gems
  # Replaces the PATH of the image.
  PATH: /root/.gems/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
ports:
  web: 3000/http
# A stop keeps all files.
persist: all
volumes:
  # Files in volumes also outlive a new image.
  home: /root
memory: 2g
idle_timeout: 2h
start_on_connect: true
readme: |
  A stop keeps all files. Keep your work in `/root`: a new image resets everything else.

  - Install the gems of a project with `bundle install`.
  - Let your server listen on port 3000, then open **web** on the page of the space.
