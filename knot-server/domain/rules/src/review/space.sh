# shellcheck shell=sh disable=SC2034
# Follows `compare.sh`, in a space, for work that is not pushed. It leaves the checkout's refs, index and files as they are.
#
#   unpushed URL TARGET GUESS [URL COMMIT]... The difference between the files and the newest of these commits.
#   since COMMIT                              The difference between the files and a commit.
#
# GUESS is a ref of the checkout, which takes the place of a TARGET that is empty or out of reach.
#
# Commits are compared in a new, bare repository that only borrows objects. So no ref, replacement, graft, attribute
# or setting of the space changes a diff.

# A run that is killed leaves its directory.
find "${TMPDIR:-/tmp}/" -maxdepth 1 -name 'knot-review.*' -mmin +5 -exec rm -rf {} + 2>/dev/null
scratch=$(mktemp -d "${TMPDIR:-/tmp}/knot-review.XXXXXX") || exit
trap 'rm -rf "$scratch"' EXIT
trap 'exit 1' HUP PIPE TERM
: >"$scratch/shallow"

# git with the space's settings, which lead to the git gate and name the filters of files.
theirs() {
    GIT_TERMINAL_PROMPT=0 GIT_OPTIONAL_LOCKS=0 GIT_NO_REPLACE_OBJECTS=1 git \
        -c core.fsmonitor= -c core.hooksPath=/dev/null -c core.quotePath=false -c core.splitIndex=false \
        -c core.safecrlf=false -c gc.auto=0 -c maintenance.auto=false "$@"
}

# Like `theirs`, without the filters, of which a broken one ends git.
unfiltered() (
    IFS='
'
    for key in $(theirs config --name-only --get-regexp '^filter\.'); do set -- -c "$key=" "$@"; done
    theirs "$@"
)

ours() {
    env -i PATH="$PATH" GIT_CONFIG_NOSYSTEM=1 GIT_DEFAULT_HASH="$format" git -c core.commitGraph=false \
        -c core.quotePath=false -c core.bigFileThreshold="${MAX_MIB}m" --literal-pathspecs --git-dir "$scratch/git" \
        ${shallow:+--shallow-file "$shallow"} "$@"
}

# Runs a function whose history ends where that of a shallow checkout does.
shallowly() (
    shallow=$scratch/shallow
    "$@"
)

# Passes on the first notes, and says that there are more.
few() { sed -n '1,20p; 21s/.*/#note More is left out for the same reason./p'; }

# Lists the submodules and the nested repositories in the repository of the current directory.
children() {
    {
        theirs ls-files --stage | sed -n 's/^160000 [0-9a-f]* [0-3].//p'
        theirs ls-files --others --exclude-standard | sed -n 's|/$||p; s|/"$|"|p'
    } 2>/dev/null | sort -u
}

is_repository() { [ ! -L "./$1" ] && [ -e "./$1/.git" ]; }

# Borrows the objects of the repository in the current directory, and of those below it. $1 is the depth.
borrow() (
    objects=$(theirs rev-parse --git-path objects) && [ "$1" -le "$MAX_DEPTH" ] || exit 0
    (cd "$objects" && pwd) >>"$scratch/git/objects/info/alternates"
    cat "$(theirs rev-parse --git-path shallow)" >>"$scratch/shallow"
    children | while IFS= read -r path; do
        if is_repository "$path"; then (cd "./$path" && borrow $(($1 + 1))); fi
    done
) 2>/dev/null

prepare() {
    ours init --quiet --bare --template= >/dev/null 2>&1 || fail "cannot create a repository in $scratch: make room there"
    cp -R "$scratch/git" "$scratch/whole"
    echo "$scratch/whole/objects" >"$scratch/git/objects/info/alternates"
    nothing=$(ours hash-object -t tree /dev/null)
    if top=$(theirs rev-parse --show-toplevel 2>/dev/null) && cd "$top"; then borrow 0; else top=; fi
}

has_commit() { ours cat-file -e "$1^{commit}" 2>/dev/null; }

has_history() { has_commit "$1" && ours rev-list --quiet "$1" -- 2>/dev/null; }

# Makes sure that the commit $2 is here with its history, and fetches it from $1 if necessary. With borrowed objects,
# the host sends less. But a shallow clone then claims a history that it lacks.
obtain() {
    [ -n "$2" ] || return
    has_history "$2" && return
    [ -n "$1" ] || return
    for into in git whole; do
        theirs --git-dir "$scratch/$into" fetch --quiet --no-tags --no-recurse-submodules -- "$1" "$2" </dev/null 2>/dev/null
        has_history "$2" && return
    done
    return 1
}

# Sets `target` to the commit $2 of the repository $1, or else to the commit of the ref $3.
find_target() {
    target=$2
    obtain "$1" "$target" && return
    [ -n "$3" ] && target=$(theirs rev-parse --quiet --verify "$3^{commit}" 2>/dev/null) || return
    remark "The space lacks the git host's present commit of the target branch, so it has used its own copy of that branch."
}

# Prints the newest ancestor of HEAD that is in the history of a known commit, or else an empty tree.
newest_known() {
    head=$(theirs rev-parse --quiet --verify 'HEAD^{commit}' 2>/dev/null) && [ -n "$known" ] || head=
    # shellcheck disable=SC2086 # Each commit is a word.
    [ -n "$head" ] && { ours merge-base "$head" $known || shallowly ours merge-base "$head" $known; } 2>/dev/null ||
        echo "$nothing"
}

# Names the commits that are in no known history, and not in that of HEAD or a remote branch. $1 is the prefix of the repository.
name_other_work() {
    head=$(theirs rev-parse --quiet --verify 'HEAD^{commit}')
    theirs for-each-ref --format='^%(objectname)' refs/remotes >"$scratch/remote"
    theirs for-each-ref --count=101 refs/heads refs/stash | sed -n 101p | while read -r _; do
        note "Further branches${1:+ in $1} are left out: only the first 100 are checked for commits that are not pushed."
    done
    theirs for-each-ref --count=100 --format='%(objectname) %(refname:short)' refs/heads refs/stash | while read -r tip name; do
        # shellcheck disable=SC2086 # Each commit is a word.
        [ "$(shallowly ours rev-list --count --stdin "$tip" --not $head $known -- <"$scratch/remote")" = 0 ] ||
            note "$name${1:+ in $1} has further commits, which are left out: they are neither pushed nor checked out."
    done
} 2>/dev/null

# Names the other work trees of the checkout, except those that count as nested repositories.
name_work_trees() {
    theirs worktree list --porcelain | sed -n 's/^worktree //p' | sed 1d | while IFS= read -r path; do
        [ "$path" = "$top" ] || children | grep -qxF -e "${path#"$top"/}" ||
            note "The files in $path are left out: that is another work tree of the checkout."
    done | few
} 2>/dev/null

# Adds the lines $1 to $2 of the list of changed paths to the index. If that fails, it tries each half, while `tries` last.
add_range() {
    if [ $((tries -= 1)) -lt 0 ]; then
        sed -n "$1,$2p" "$scratch/changed" | while IFS= read -r path; do
            note "Uncommitted changes to $prefix$path are left out: git has failed on too many other files."
        done
    elif sed -n "$1,$2p" "$scratch/changed" | theirs update-index --add --remove --replace --stdin >/dev/null 2>"$scratch/refusal"; then
        return
    elif [ "$1" -lt "$2" ]; then
        add_range "$1" $((($1 + $2) / 2))
        add_range $((($1 + $2) / 2 + 1)) "$2"
    else
        note "Uncommitted changes to $prefix$(sed -n "$1p" "$scratch/changed") are left out: $(tail -n 1 "$scratch/refusal")"
    fi
}

# Adds the changed files that match these patterns to the index, and names those on which git fails.
add_separately() {
    unfiltered ls-files --others --modified --exclude-standard -- "$@" >"$scratch/changed" 2>"$scratch/errors" ||
        echo "fatal: listing files failed" >>"$scratch/errors"
    # A deleted file must come before the directory that replaces it.
    LC_ALL=C sort -u -o "$scratch/changed" "$scratch/changed"
    # Each write of an index reads the files that are as new as that index, even unchanged ones.
    unfiltered update-index --force-write-index 2>>"$scratch/errors"
    tries=200
    [ ! -s "$scratch/changed" ] || add_range 1 $(($(wc -l <"$scratch/changed")))
}

# Writes the files of the repository in the current directory to a tree, and sets `tree`. $1 is their prefix.
snapshot() {
    prefix=$1
    rm -f "$scratch/index"
    cp -p "$(theirs rev-parse --git-path index)" "$scratch/index" 2>/dev/null
    theirs ls-files -v | sed -n 's/^[a-zS] //p' | while IFS= read -r path; do
        note "Uncommitted changes to $prefix$path are left out: git was told to ignore them."
    done | few
    # shellcheck disable=SC2016 # The inner shell expands them.
    { theirs ls-files --others --modified --exclude-standard || unfiltered ls-files --others --modified --exclude-standard; } 2>/dev/null |
        sort -u | sed 's|^|./|' | tr '\n' '\0' |
        xargs -0 sh -c '[ $# = 0 ] || find "$@" -prune -type f -size "+$0"' $((MAX_MIB * 2048)) >"$scratch/large" 2>/dev/null
    children >"$scratch/children"
    set --
    while IFS= read -r path; do
        note "Uncommitted changes to $prefix${path#./} are left out: it has more than $MAX_MIB MiB."
        set -- "$@" ":(exclude,literal)${path#./}"
    done <"$scratch/large"
    while IFS= read -r path; do
        if is_repository "$path"; then set -- "$@" ":(exclude,literal)$path"; fi
    done <"$scratch/children"
    (
        export GIT_INDEX_FILE="$scratch/index" GIT_OBJECT_DIRECTORY="$scratch/git/objects"
        # After a fatal error, git has added nothing.
        theirs add --all --ignore-errors -- . "$@" >/dev/null 2>"$scratch/errors" || add_separately . "$@"
        unfiltered write-tree >"$scratch/tree" 2>>"$scratch/errors"
    ) </dev/null | few
    tree=$(cat "$scratch/tree")
    grep -E '^(error|fatal|warning: could not)' "$scratch/errors" | uniq | while IFS= read -r line; do
        note "Files${prefix:+ in $prefix} are left out: $line"
    done | few
    [ -n "$tree" ]
}

# Prints the difference between $1 and the files in the current directory, with the prefix $2. $3 is the depth.
files() (
    if ! { snapshot "$2" && compare "$1" "$tree" "$2"; }; then
        note "The files in ${2:-the checkout} are left out: git cannot read that repository."
        tree=$1
    fi
    [ "$mode" = since ] || name_other_work "$2"
    changed=$(moved "$1" "$tree" | cut -d ' ' -f 3-)
    children | while IFS= read -r path; do
        if is_repository "$path" && [ "$3" -lt "$MAX_DEPTH" ]; then
            old=$(ours ls-tree "$1" -- "$path" | sed -n 's/^160000 commit \([0-9a-f]*\).*/\1/p')
            (
                cd "./$path" && [ -z "$(theirs rev-parse --show-prefix 2>&1)" ] || exit
                if has_commit "$old"; then known="$known $old"; else old=$(newest_known); fi
                files "$old" "$2$path/" $(($3 + 1))
            ) </dev/null && continue
        elif [ -d "./$path" ] && [ -z "$(ls -A "./$path")" ] && ! printf '%s\n' "$changed" | grep -qxF -e "$path"; then
            continue
        fi
        note "The files in $2$path are left out: that repository is missing, damaged, too deep or oddly named."
    done
)

unpushed() {
    if find_target "$1" "$2" "$3" && has_commit "$target"; then known=$target; fi
    shift 3
    while [ $# -ge 2 ]; do
        if obtain "$1" "$2" || has_commit "$2"; then known="$known $2"; fi
        shift 2
    done
    base=$(newest_known)
    [ "$base" = "$nothing" ] || echo "#base $base"
    if head=$(theirs rev-parse --quiet --verify 'HEAD^{commit}' 2>/dev/null); then
        # shellcheck disable=SC2086 # Each commit is a word.
        shallowly commits "$head" --not $known 2>/dev/null ||
            remark "The list of commits can be incomplete: git cannot read their history."
    fi
    name_work_trees
    files "$base" "" 0
}

mode=$1 known='' shallow='' format=sha1
shift
[ "$(theirs rev-parse --show-object-format 2>/dev/null)" != sha256 ] || format=sha256
prepare
[ -n "$top" ] || fail "git finds no checkout: $(theirs rev-parse --show-toplevel 2>&1 | head -n 1)"
if [ "$mode" = unpushed ]; then
    unpushed "$@"
else
    has_commit "$1" || fail "it lacks the starting commit"
    files "$1" "" 0
fi
