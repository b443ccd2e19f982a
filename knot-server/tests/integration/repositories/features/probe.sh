#!/bin/sh
# The `install.sh` of each generated Feature. It appends all that it sees to /seen.
set -e
exec >>/seen
variables() {
    grep -Ev '^(HOSTNAME|OLDPWD|SHLVL|_)=' | sort
}
echo "--- $PWD as $(id -u):$(id -g) with the mask $(umask)"
env | variables
echo '--- files'
# That file is the reference's own way to start this one.
find . ! -name devcontainer-features-install.sh | sort | while read -r file; do
    echo "$(stat -c '%n %F %a %u:%g' "$file") $(readlink "$file")"
done
find . -name 'run*' -exec {} \; | sort
echo '--- files with variables'
cat ../devcontainer-features.builtin.env
env -i /bin/sh -c 'set -a; . ./devcontainer-features.env; env' | variables
