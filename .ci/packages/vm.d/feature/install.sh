#!/bin/sh
# Stands in for the Feature docker-in-docker. The image has Docker's programs already.
set -e
usermod --append --groups docker "$_REMOTE_USER"
install start-engine /usr/local/share/docker-init.sh
