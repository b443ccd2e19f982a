#!/bin/sh
# Stands in for the Feature docker-in-docker. The space has Docker's programs already.
set -e
echo "docker:x:900:$_REMOTE_USER" >>/etc/group
cp start-engine /bin/start-engine
