#!/bin/bash
# Prints what may explain a failure on this machine.
if [ "$NAME" = laptop ]; then
    knot space show app
    knot space logs app --provision
else
    knot-server doctor --no-trial
fi
shopt -s nullglob
tail -v -n 40 ./*.log "$ROOT"/docker*.log /var/lib/squid/*.log
