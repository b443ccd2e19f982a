# shellcheck shell=sh disable=SC2034,SC2154
# The part of a review that a space and a server share. The script that follows defines `ours`, which runs git in the
# repository with the commits; `nothing`, its empty tree; `origin`, its address; `find_commit`, which brings in a commit
# of a submodule; and `negotiate URL COMMIT`, which runs `git fetch --negotiate-only`.
#
# The output is that of `git diff`, and lines that begin with `#`: `#base COMMIT`, `#guessed`, `#note SENTENCE` if
# the diff can lack changes, `#remark SENTENCE` otherwise, and `#submodules` before the changes inside submodules.
set -uf
MAX_DEPTH=8
MAX_MIB=8

note() { printf '#note %s\n' "$*"; }

remark() { printf '#remark %s\n' "$*"; }

fail() {
    printf '%s\n' "$*" >&2
    exit 1
}

# Prints the difference between $1 and $2, with the prefix $3 for each path.
compare() {
    ours diff --src-prefix="a/$3" --dst-prefix="b/$3" "$1" "$2" -- || return
    name_large "$@"
}

# Names the changed files that git has called binary without reading them.
name_large() (
    tab=$(printf '\t')
    ours diff --raw --no-abbrev "$1" "$2" -- | while read -r was is old new _ paths; do
        [ "$old" != "$new" ] || continue
        case $was in :100*) printf '%s %s\n' "$old" "${paths##*"$tab"}" ;; esac
        case $is in 100*) printf '%s %s\n' "$new" "${paths##*"$tab"}" ;; esac
    done | ours cat-file --batch-check='%(objectsize) %(rest)' | while read -r size path; do
        [ "$size" -le $((MAX_MIB << 20)) ] || note "The changes to $3$path are left out: it has more than $MAX_MIB MiB."
    done | uniq
)

# Lists the submodules that $2 adds or changes: the old commit or an empty tree, the new commit, and the path.
moved() {
    ours diff --raw --no-abbrev --no-renames "$1" "$2" -- | while read -r was is old new _ path; do
        [ "$was" = :160000 ] || old=$nothing
        [ "$is" != 160000 ] || printf '%s %s %s\n' "$old" "$new" "$path"
    done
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
        if [ "$4" -lt $MAX_DEPTH ] && { [ "$old" = "$nothing" ] || find_commit "$old"; } && find_commit "$new" &&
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

# Prints what merging the commit $1 into the commit $2 would change. The target `none` has no files.
proposal() {
    if [ "$2" = none ]; then
        base=$nothing
    elif base=$(ours merge-base "$2" "$1"); then
        echo "#base $base"
        # A merge that drops one side's changes leaves no trace in the diff against the other side.
        [ "$(ours merge-base --all "$2" "$1")" = "$base" ] ||
            note "The branch has several merge bases, so a merge can change more than this diff shows. Ask for a rebase."
    else
        base=$2
        remark "The branch shares no history with its target, so all their files are compared."
    fi
    compare "$base" "$1" "" || exit
    echo '#submodules'
    submodules "$base" "$1" "" 0
}
