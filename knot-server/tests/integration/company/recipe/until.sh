#!/bin/bash
# `until.sh TEXT COMMAND…` repeats a command until it prints the text, and shows its last output.
text=$1
shift
until output=$("$@" 2>&1); [[ $output == *"$text"* ]] || [ $SECONDS -gt 130 ]; do sleep 0.5; done
echo "$output"
[[ $output == *"$text"* ]]
