name: ruby
description: Ruby 3.4 with Bundler, Git and a C compiler
icon: ruby
platform: docker
image: ruby:3.4-bookworm
environment:
  BUNDLE_PATH: /root/.gems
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
