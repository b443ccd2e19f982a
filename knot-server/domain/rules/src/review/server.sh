# shellcheck shell=sh disable=SC2034,SC2154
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

# Prints the address that the commit $1 of the repository `origin` names for its submodule at the path $2.
address() {
    key=$(ours config --blob "$1:.gitmodules" --get-regexp '^submodule\..*\.path$' | while IFS= read -r line; do
        case $line in *".path $2") printf '%s\n' "${line%".path $2"}.url" ;; esac
    done)
    rest=$(ours config --blob "$1:.gitmodules" --get "$key") && above=${origin%/} || return
    case $rest in ./* | ../*) ;; *) above= ;; esac
    while :; do
        case $rest in
            ./*) rest=${rest#./} ;;
            ../*) rest=${rest#../} above=${above%/*} ;;
            *) break ;;
        esac
    done
    printf '%s\n' "${above:+$above/}$rest"
} 2>/dev/null

# Asks the git host of the submodule $2 of the commit $1 whether it has the commit $3. $4 is the prefix of the path.
# Sets `origin` to that submodule's address. A negotiation prints the commits that both sides have, and fetches nothing.
check_pushed() {
    if origin=$(address "$1" "$2") && common=$(negotiate "$origin" "$3" </dev/null 2>/dev/null); then
        case $common in *"$3"*) return ;; esac
        remark "The commit $3 of the submodule $4$2 is not pushed. After a merge, no clone could check it out."
    else
        remark "The git host of the submodule $4$2 has not said whether it has the commit $3. Check that before a merge."
    fi
}

# Like `compare`, for the files inside submodules. $4 is the depth.
submodules() (
    moved "$1" "$2" | while read -r old new path; do
        if [ "$4" -lt "$MAX_DEPTH" ] && { [ "$old" = "$nothing" ] || find_commit "$old"; } && find_commit "$new" &&
            compare "$old" "$new" "$3$path/"; then
            (
                check_pushed "$2" "$path" "$new" "$3"
                submodules "$old" "$new" "$3$path/" $(($4 + 1))
            )
        else
            note "The files of the submodule $3$path are left out: its commits are out of reach, and may not be pushed."
        fi
    done
)

# Returns whether the target has each file that the branch has changed since $1 just as the branch does, as after a squash.
has_same_files() {
    ours diff --name-only --no-renames "$1" "$commit" -- >"$HOME/changed" && [ -s "$HOME/changed" ] &&
        ours diff --name-only --no-renames "$target" "$commit" -- >"$HOME/different" || return
    grep -qxFf "$HOME/changed" "$HOME/different"
    [ $? = 1 ]
}

# Prints what merging the commit into the target would change. The target `none` has no files.
proposal() {
    if [ "$target" = none ]; then
        base=$nothing
    elif base=$(ours merge-base "$target" "$commit"); then
        echo "#base $base"
        if [ "$(ours merge-base --all "$target" "$commit")" != "$base" ]; then
            # A merge that drops one side's changes leaves no trace in the diff against the other side.
            note "The branch has several merge bases, so a merge can change more than this diff shows. Ask for a rebase."
        elif [ "$base" = "$commit" ] || has_same_files "$base"; then
            echo '#merged'
        fi
    else
        base=$target
        remark "The branch shares no history with its target, so all their files are compared."
    fi
    if [ "$target" = none ]; then commits "$commit"; else commits "$target..$commit"; fi || exit
    compare "$base" "$commit" "" || exit
    echo '#submodules'
    submodules "$base" "$commit" "" 0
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
    fetch "$MAX_COMMITS" "$origin" "$commit" || exit
else
    # For git, the last number means all.
    for depth in 16 256 4096 2147483647; do
        fetch $depth "$origin" "$commit" "$target" || exit
        if is_deep_enough; then break; fi
    done
fi
proposal
