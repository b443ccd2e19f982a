#!/bin/bash
# Gives this machine's engine the images of a space and of its PostgreSQL. No registry listens on their port.
set -euo pipefail
umask 022
layer=$(dirname "$0")/../../../../test-support/images/layer.sh
mkdir -p files package/{DEBIAN,usr/bin}
for name in base postgres; do
    "$layer" $name | tar --extract --numeric-owner --directory files
done

import() { # name option…
    tar --create --numeric-owner --directory files . | docker import "${@:2}" - "localhost:5000/$1:1"
}
import postgres --change 'USER postgres' --change 'CMD ["run-postgres"]'

# The space needs only the client, and a package that BusyBox can install.
find files -type f \( -name postgres -o -name 'libicu*' \) -delete
printf '%s\n' 'Package: hello' 'Version: 1' 'Architecture: all' 'Maintainer: knot' 'Description: Greets' >package/DEBIAN/control
printf '%s\n' '#!/bin/sh' 'echo hello' >package/usr/bin/hello
chmod +x package/usr/bin/hello
dpkg-deb -Zgzip --build package files/hello.deb
mkdir -p files/var/lib/dpkg/info
touch files/var/lib/dpkg/status
import tools
rm -r files package
