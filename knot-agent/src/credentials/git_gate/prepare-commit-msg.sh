#!/bin/sh
# Added by knot. In the message of a merge, replaces the address of the git gate with that of the repository.
if [ "$2" = merge ]; then
    sed -i 's#http://127\.0\.0\.1:[0-9]*/\(https\{0,1\}\)/#\1://#g' "$1" || :
fi
