#!/bin/bash
# Writes an image layer with programs of this machine to stdout, as a tar archive.
#
#     layer.sh base|postgres|docker|glibc|redis|nginx|django|vite...
#
# `base` has BusyBox, git and ssh, and the users `dev` (1500, also in the group `tools`) and `postgres`. The others
# go on top of it. `django` and `vite` need the packages of knot-server/tests/integration/project/packages.sh.
set -euo pipefail
packages=$(realpath -m "$(dirname "$0")/../../../target/tools/project")
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"
cd "$root"

copy() { # file…
    cp --recursive --dereference --parents "$@" .
}

# Copies programs with their libraries.
programs() { # file…
    local libraries
    mapfile -t libraries < <(ldd "$@" 2>/dev/null | grep -oP '\s\K/\S+' | sort -u)
    copy "$@" "${libraries[@]}"
}

base() {
    local git helpers
    git=$(command -v git) helpers=$(git --exec-path)
    programs "$git" "$helpers/git-remote-http" /usr/bin/{ssh,ssh-add}
    copy /bin/busybox "$helpers"/git-{submodule,sh-setup,sh-i18n,sh-i18n--envsubst}
    mkdir -p etc root home/dev usr/local/bin ".${git%/bin/git}/share/git-core/templates"
    mkdir -m 1777 tmp
    # shellcheck disable=SC2016 # The variable belongs to Perl.
    /bin/busybox --list | grep -vx busybox | (cd bin && xargs perl -e 'symlink "busybox", $_ for @ARGV')
    printf '%s\n' root:x:0:0::/root:/bin/sh dev:x:1500:1500::/home/dev:/bin/sh postgres:x:70:70::/tmp:/bin/sh >etc/passwd
    printf '%s\n' root:x:0: dev:x:1500: tools:x:1600:dev postgres:x:70: >etc/group
    chown 1500:1500 home/dev
}

postgres() {
    local versions=(/usr/lib/postgresql/*/bin/postgres)
    local prefix=${versions[-1]%/bin/postgres}
    programs "$prefix"/bin/{postgres,initdb,psql,pg_dump,pg_isready} "$prefix"/lib/{plpgsql,dict_snowball}.so
    copy "/usr/share/postgresql/${prefix##*/}"/{*.*,timezonesets,tsearch_data,extension/plpgsql*} /usr/share/zoneinfo/UTC
    mkdir -p usr/local/bin var/lib/postgresql/data
    chown 70:70 var/lib/postgresql/data
    ln -s "$prefix"/bin/* usr/local/bin
    cat >usr/local/bin/run-postgres <<'END'
#!/bin/sh -e
data=/var/lib/postgresql/data
chmod 700 $data
[ -e $data/PG_VERSION ] || initdb --auth=trust --no-locale --no-sync --wal-segsize=1 $data
exec postgres -D $data -k /tmp "$@"
END
    chmod +x usr/local/bin/run-postgres
}

docker() {
    local names=(docker dockerd containerd containerd-shim-runc-v2 runc) paths
    # The programs keep their paths in the image, where only the usual directories are searched.
    mapfile -t paths < <(PATH=/usr/sbin:/usr/bin:$PATH type -P "${names[@]}")
    programs "${paths[@]}"
}

# The parts that git does not need.
glibc() {
    copy /lib/*-linux-gnu/lib{m.so.6,dl.so.2,pthread.so.0,rt.so.1,util.so.1}
}

redis() {
    programs /usr/bin/redis-server
    mkdir data
}

nginx() {
    programs /usr/sbin/nginx
}

django() {
    local library
    library=/usr/lib/$(basename "$(realpath /usr/bin/python3)")
    tar --create --dereference --directory / --exclude={'config-*',test,lib2to3,pydoc_data} "${library#/}" | tar --extract
    programs /usr/bin/python3 "$library"/lib-dynload/*.so
    glibc
    # glibc loads libgcc when a thread exits, as during a reload.
    copy /usr/share/zoneinfo/UTC /lib/*-linux-gnu/libgcc_s.so.1
    mkdir -p usr/lib/python3
    cp --archive "$packages/python" usr/lib/python3/dist-packages
}

vite() {
    local module
    programs /usr/bin/node
    glibc
    # Debian's build loads these parts of itself from files.
    for module in /usr/share/nodejs/{acorn,acorn-walk,cjs-module-lexer,minimatch,undici}; do
        [ ! -e "$module" ] || copy "$module"
    done
    mkdir opt
    cp --archive "$packages/node_modules" opt
}

for part; do "$part"; done
tar --create --numeric-owner .
