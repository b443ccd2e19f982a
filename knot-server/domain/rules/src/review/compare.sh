# shellcheck shell=sh disable=SC2034,SC2154
# The part of a review that a space and a server share. The script that follows defines `ours`, which runs git in the
# repository with the commits, and `nothing`, its empty tree.
#
# The output is that of `git diff`, and lines that begin with `#`:
#
#   #base COMMIT         The base of the diff.
#   #merged              The target has all changes of the branch.
#   #commit ID AUTHOR    A commit. The lines of its message follow, each after a space.
#   #in PREFIX           The prefix of the paths that follow.
#   #submodules          The changes inside submodules follow.
#   #note SENTENCE       The diff can lack changes.
#   #remark SENTENCE     Anything else that the reader must know.
set -uf
MAX_DEPTH=8
MAX_MIB=8
# One more than a review lists, so that it can tell whether there are more.
MAX_COMMITS=101

note() { printf '#note %s\n' "$*"; }

remark() { printf '#remark %s\n' "$*"; }

fail() {
    printf '%s\n' "$*" >&2
    exit 1
}

# Prints the commits that these arguments of `git log` select.
commits() {
    ours log --topo-order --max-count=$MAX_COMMITS --format='#commit %H %an%n%w(0,1,1)%B' "$@" --
}

# Prints the difference between $1 and $2, with the prefix $3 for each path.
compare() {
    printf '#in %s\n' "$3"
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
