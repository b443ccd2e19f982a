#!/bin/bash
# Installs the packages of the project from PyPI and npm into target/tools/project, unless this version of the script has done so.
set -euo pipefail
script=$(realpath "$0")
tools=$(realpath "${script%/*}/../../../../target/tools")
prefix=$tools/project
! cmp --silent "$script" "$prefix/installed" || exit 0
rm -rf "$prefix"

# The image gets Debian's Python.
"$tools/bin/pip" --python /usr/bin/python3 install --quiet --disable-pip-version-check --root-user-action ignore \
    --only-binary :all: --no-compile --target "$prefix/python" django==5.2.20 psycopg2-binary==2.9.13 redis==8.2.1
# The project uses no translation, and none of Django's optional apps.
rm -rf "$prefix"/python/django/{conf/locale/*/,contrib/{admin,admindocs,gis},contrib/*/locale}
/usr/bin/python3 -m compileall -q --invalidation-mode unchecked-hash "$prefix/python"
# Vite 7 does not run on the Node.js of Debian 12.
npm install --loglevel=error --no-audit --no-fund --no-update-notifier --no-save --ignore-scripts --prefix "$prefix" vite@6.4.6
cp "$script" "$prefix/installed"
