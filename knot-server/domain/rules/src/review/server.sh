# shellcheck shell=sh disable=SC2034
# Follows `compare.sh`, on a server. Usage: RELAY COMMIT TARGET URL [URL...]
#
# Prints what merging COMMIT into TARGET would change. Both come from the first repository. The others may have the
# commits of submodules. git reaches each one at RELAY/URL. $HOME is an empty directory, and nothing is checked out there.
#
# git fetches only as much history as the merge base needs, and only the content of changed files.
relay=$1 commit=$2 target=$3 origin=$4
shift 4
others="$* $origin"

command -v git >/dev/null || fail "it has no git, which an admin must install"
# A small commit can describe a huge tree.
# shellcheck disable=SC3045 # The shells of all supported systems have these.
ulimit -t 60 && ulimit -v $((2 << 20))

ours() {
    git -c core.quotePath=false -c core.bigFileThreshold="${MAX_MIB}m" -c gc.auto=0 -c maintenance.auto=false \
        -c fetch.unpackLimit=1 -c pack.threads=1 -c protocol.version=2 --literal-pathspecs --git-dir "$HOME/git" "$@"
}

# Fetches commits from the repository $2, with $1 levels of their history.
fetch() {
    levels=$1 from=$relay/$2
    shift 2
    ours fetch --quiet --no-tags --no-recurse-submodules --filter=blob:none --depth="$levels" -- "$from" "$@" </dev/null
}

find_commit() {
    for other in $others; do fetch 1 "$other" "$1" 2>/dev/null && return; done
    return 1
}

# A negotiation fails unless the host has the offered commit or an ancestor, and $2 has no history here. So the second try
# offers a merge of $2 with the host's HEAD.
negotiate() {
    ours fetch --negotiate-only --negotiation-tip="$2" -- "$relay/$1" && return
    fetch 1 "$1" HEAD &&
        both=$(ours -c user.name=knot -c user.email=knot commit-tree -m both -p "$2" -p FETCH_HEAD "$nothing") &&
        ours fetch --negotiate-only --negotiation-tip="$both" -- "$relay/$1"
}

# Returns whether more history cannot change the merge base.
is_deep_enough() {
    [ -s "$HOME/git/shallow" ] || return 0
    base=$(ours merge-base "$target" "$commit") && [ "$(ours merge-base --all "$target" "$commit")" = "$base" ] &&
        ! ours rev-list "$target" "$commit" --not "$base" -- | grep -qxFf "$HOME/git/shallow"
}

[ ${#commit} != 64 ] || export GIT_DEFAULT_HASH=sha256
ours init --quiet --bare --template= >/dev/null || exit
nothing=$(ours hash-object -t tree /dev/null)
if [ "$target" = none ]; then
    fetch 1 "$origin" "$commit" || exit
else
    # For git, the last number means all.
    for depth in 16 256 4096 2147483647; do
        fetch $depth "$origin" "$commit" "$target" || exit
        if is_deep_enough; then break; fi
    done
fi
proposal "$commit" "$target"
