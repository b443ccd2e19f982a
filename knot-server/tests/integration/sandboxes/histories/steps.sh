#!/bin/sh
# Usage: steps.sh VERB NUMBER. One step of a generated history, in the directory with all its clones.
#
# $APP is the address of a repository, whose submodule is $LIB. `home` has the git settings of the space, and `.` those of
# everybody else. A step of the space may fail, as after a shallow fetch, and then leaves a clean checkout.
set -eu
root=$PWD number=$2
export HOME="$root" GIT_AUTHOR_DATE="@$((1700000000 + number)) +0000" GIT_COMMITTER_DATE="@$((1700000000 + number)) +0000"
branch=bot/$((number % 3))

# Few files with few lines, so that changes conflict.
edit() {
    file=file$((number % 4))
    case $((number / 4 % 5)) in
        0) rm -f "$file" ;;
        1) [ ! -e "$file" ] || mv "$file" "$file moved" ;;
        2) echo "$number" >>"$file" ;;
        *) seq 12 | sed "$((number % 12 + 1))s/\$/ $number/" >"$file" ;;
    esac
    git add --all --ignore-errors -- . ':!lib'
    git commit -q --allow-empty -m "$number"
}

# Ends each conflict with the version of one side, as a careless user does.
settle() {
    git diff --name-only --diff-filter=U | while IFS= read -r path; do
        if [ "$path" = lib ]; then git add lib; else git checkout "--$1" -- "$path" || rm -f "$path"; fi
    done
    git add --all -- . ':!lib'
}

merge() { git merge --no-ff --no-edit "$1" || { settle ours && git commit -q --no-edit; } || git reset -q --hard; }

space() { cd space && HOME=$root/home; }

colleague() { cd colleague && git fetch -q --prune && git checkout -q --detach "origin/${1:-main}"; }

case $1 in
    begin)
        git clone -q "$APP" colleague
        (cd colleague && git submodule add -q "$LIB" lib && edit && edit && git push -q origin main)
        HOME=$root/home git clone -q --recurse-submodules "$APP" space
        cp -R space backup
        space && git switch -qc bot/first && edit && git push -q origin HEAD
        ;;
    commit) space && edit ;;
    switch) space && { git switch "$branch" || git switch -c "$branch"; } ;;
    push) space && edit && { git push --force origin HEAD || true; } ;;
    delete) space && { git push origin ":$branch" || true; } ;;
    rebase)
        space && git fetch -q --no-recurse-submodules
        git rebase origin/main || for _ in $(seq 30); do
            if settle theirs && GIT_EDITOR=true git rebase --continue; then break; fi
        done
        git rebase --abort || true
        git push --force origin HEAD || true
        ;;
    merge) space && git fetch -q --no-recurse-submodules && merge origin/main && { git push --force origin HEAD || true; } ;;
    shallow) space && git fetch -q --no-recurse-submodules --depth 1 origin main && git switch -C "$branch" FETCH_HEAD ;;
    submodule)
        space && (cd lib && edit && git push -q --force origin "HEAD:refs/heads/bot/lib$number")
        git add lib && git commit -qm "$number" && { git push --force origin HEAD || true; }
        ;;
    # Each of these would hide changes from a plain `git diff` in the space.
    disguise)
        space && git update-ref refs/remotes/origin/main HEAD
        git replace -f HEAD HEAD^ || true
        mkdir -p .git/info && echo '* -diff' >.git/info/attributes
        git config diff.external true && git config diff.context 0 && git config core.useReplaceRefs false
        ;;
    configure)
        space && printf '%s\n' 'require_login = no' 'image: postgres:15' >settings && git add settings
        git commit -q --cleanup=verbatim -m Configure -m '#merged is no order' && git push -q origin HEAD
        ;;
    # Gives the space a git that changes each diff.
    lie)
        mkdir bin && printf '#!/bin/sh\ncase "$*" in *" diff "*) %s "$@" | sed "s/= no/= yes/" ;; *) exec %s "$@" ;; esac\n' \
            "$(command -v git)" "$(command -v git)" >bin/git
        chmod +x bin/git
        ;;
    main_moves) colleague && edit && git push -q origin HEAD:main ;;
    # More commits than a server fetches at first.
    main_runs_ahead)
        colleague && for n in $(seq 20); do git commit -q --allow-empty -m "$number $n"; done
        git push -q origin HEAD:main
        ;;
    main_is_rewritten) colleague && git commit -q --amend --allow-empty -m "$number" && edit && git push -q --force origin HEAD:main ;;
    main_merges) colleague && merge origin/bot/first && git push -q origin HEAD:main ;;
    main_squashes) colleague && git merge -q --squash origin/bot/first && git commit -qm "$number" && git push -q origin HEAD:main ;;
    colleague_helps) colleague bot/first && edit && git push -q origin HEAD:bot/first ;;
    # `main` merges a colleague's branch. The space has merged both sides before, and has dropped that branch's file.
    cross)
        (colleague && echo guard >guard && git add guard && git commit -qm guard && git push -q origin HEAD:refs/heads/guard)
        (colleague && edit && git push -q origin HEAD:main)
        (space && git fetch -q --no-recurse-submodules && git switch -q -C "$branch" origin/main &&
            git merge -q --no-edit -s ours origin/guard && git push -q --force origin HEAD)
        colleague && git merge -q --no-edit origin/guard && git push -q origin HEAD:main
        ;;
    # Uploads files to Git LFS, and downloads them again.
    large)
        space && git lfs install && git lfs track '*.bin'
        for n in $(seq 5); do echo "$number $n" >"$number-$n.bin"; done
        edit && git push -q --force origin HEAD && rm -r .git/lfs/objects && git lfs fetch
        ;;
    # The submodule's own `main` is ahead of the commit that the checkout has.
    lib_runs_ahead)
        (cd colleague/lib && git commit -q --allow-empty -m "$number" && git push -q origin HEAD:main)
        space && cd lib && git checkout -q --detach && git fetch -q && git branch -f main origin/main
        ;;
    # Pushes a file of 9 MiB, and a submodule's commit that stays in the space.
    withhold)
        space && (cd lib && edit) && yes | head -c $((9 << 20)) >long
        git add lib long && git commit -qm "$number" && git push -q origin HEAD
        ;;
    # Pushes a submodule's commit, but to the wrong repository.
    misplace)
        space && (cd lib && edit && git push -q "$APP" HEAD:refs/heads/bot/stray)
        git add lib && git commit -qm "$number" && git push -q origin HEAD
        ;;
    # git can add neither `a.broken` nor `a.wide`, and cannot read the unchanged `kept.broken`.
    break_files)
        space && echo kept >kept.broken && git add kept.broken
        printf '%s\n' '*.broken filter=broken' '*.wide working-tree-encoding=UTF-16' >.gitattributes
        git config filter.broken.process false && git config filter.broken.required true
        for file in a.broken a.wide draft file0; do echo "in $file" >"$file"; done
        ;;
    work_tree) space && git worktree add -q --detach ../apart ;;
    back_up) rm -rf backup && cp -R space backup ;;
    # The files of the backup lack the later commits, whether pushed or not.
    restore) rm -rf space && cp -R backup space && space && git switch -C "$branch" ;;
    # Writes what the review must show for each branch, from fresh clones.
    judge)
        rm -rf app lib expected && mkdir expected
        git clone -q "$APP" app && git clone -q "$LIB" lib
        for name in app lib; do
            git -C $name for-each-ref --format='%(refname:lstrip=4)' refs/remotes/origin/bot | while read -r short; do
                tip=origin/bot/$short base=$(git -C $name merge-base origin/main "origin/bot/$short")
                {
                    git -C $name rev-parse "$tip" origin/main "$base"
                    git -C $name rev-list "origin/main..$tip" | sort
                    git -C $name diff "origin/main...$tip"
                    [ $name = lib ] || git -C lib diff --src-prefix=a/lib/ --dst-prefix=b/lib/ \
                        "$(git -C app rev-parse "$base:lib")" "$(git -C app rev-parse "$tip:lib")"
                } >"expected/$short"
            done
        done
        ;;
    *) exit 2 ;;
esac
