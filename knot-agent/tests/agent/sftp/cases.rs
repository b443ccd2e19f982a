//! Calls of `sftp` and `scp`, each with a text that its output or its files must contain.

/// Creates the files that the server and the client both have at the start of each case.
pub(super) const FILES: &str = r#"
    mkdir dir empty locked odd
    echo one >a; echo second >b; echo inner >dir/c; echo secret >private; echo x >locked/x
    ln -s a link; ln -s dir dirlink; ln -s nowhere dangling; ln -s loop loop; mkfifo fifo
    echo e8 >"odd/$E8"; echo e9 >"odd/$E9"; echo long >"odd/$LONG"; echo space >'odd/a b'
    echo line >'odd/new
line'
    chmod 751 a; chmod 0 private locked
    touch -h -d @1000000000 * dir/* odd/*
"#;

/// The cases in which both servers behave the same.
pub(super) const CASES: &[(&str, &str)] = &[
    // Directories
    ("batch 'mkdir new' 'mkdir dir' 'mkdir no/new' 'mkdir a/new' 'mkdir locked/new'", "home/new 4"),
    ("batch 'rmdir empty' 'rmdir dir' 'rmdir a' 'rmdir dirlink' 'rmdir no'", "Failure"),
    ("batch 'rm a' 'rm dir' 'rm dangling' 'rm fifo' 'rm no' 'rm locked/x' 'rm odd/c*'", "denied"),
    (
        "batch 'cd dirlink' pwd 'cd ..' pwd 'cd a' 'cd no' 'cd loop' 'cd dangling' 'cd /' pwd",
        "home/dir",
    ),
    ("batch 'cd a/../dir/./' pwd 'cd ../no/..' 'cd ../locked/x' 'cd /../..' pwd", "home/dir"),
    // Listings
    (
        "batch 'ls -l' 'ls -ln' 'ls -lh dir' 'ls -a' 'ls -l link' 'ls -l odd' 'ls -l d*'",
        "Sep  9  2001",
    ),
    (
        "batch 'ls no' 'ls locked' 'ls a/b' 'ls loop' 'ls -l dangling' 'ls -l /dev/null'",
        "crw-rw-rw-",
    ),
    ("mkdir ../home/many; (cd ../home/many; touch $(seq 250)); batch 'ls -1 many'", "many/250"),
    // The free space changes all the time.
    ("batch 'df .' 'df -i a' 'df no' | awk '/%$/ { $2 = $3 = $4 = $5 = \"\" } 1'", "Inodes"),
    // Names and links
    (
        "batch 'rename a b' 'rename dir empty' 'rename empty b' 'rename no c' 'rename b no/c'",
        "home/b 100751",
    ),
    ("batch 'rename -l a b' 'rename -l a a' 'rename -l dir empty' 'rename -l b c'", "home/c 1"),
    ("batch 'rename -l link new' 'rename -l dir dir/in' 'rename -l a dangling'", "home/new 120777"),
    ("batch 'symlink a new' 'ln -s ../no dir/up' 'symlink b a' 'symlink a no/new'", "None ../no"),
    ("batch 'ln a hard' 'ln link twin' 'ln a b' 'ln dir other' 'ln no c'", "home/hard 100751"),
    // Attributes
    ("batch 'chmod 4750 a' 'chmod 1777 dir' 'chmod 600 dirlink/c' 'chmod 600 dangling'", "104750"),
    ("batch 'chmod 600 link' 'chmod -h 640 link' 'chmod -h 604 b' 'chmod 600 locked/x'", "100604"),
    (
        "batch 'chown 7 a' 'chgrp 8 b' 'chown -h 9 link' 'chgrp -h 9 dangling' 'chown 7 no' 'ls -l'",
        "chown",
    ),
    ("chmod 777 b; batch 'put b new' 'put -p a kept' 'put b a' 'put -f b synced'", "home/synced"),
    ("batch 'get -p a kept' 'get b new' 'get link copy' 'get -pr dir tree'", "local/kept 100751"),
    // Transfers
    ("batch 'put b link' 'put b dangling' 'put b loop' 'put b dirlink'", "home/nowhere 1"),
    ("batch 'put a private' 'put a locked/' 'put a no/c' 'put a b/c' 'put a /dev/full'", "Failure"),
    (
        "batch 'get no' 'get private c' 'get dir' 'get dangling c' 'get loop c' 'get fifo c'",
        "denied",
    ),
    ("echo more >>a; batch 'reput a' 'reput b' 'put -a a no'", r"one\nmore\n"),
    ("echo more >>../home/a; batch 'reget a' 'get -a b'", r"one\nmore\n"),
    (
        "seq 200000 >big; batch 'put big' 'cp big copy' 'get copy'; cmp big copy && rm ../*/big ../*/copy",
        "exit status: 0",
    ),
    ("FLAGS='-B 3 -R 2' batch 'put b c' 'get c'", "local/c 1"),
    ("batch 'cp a new' 'cp a b' 'cp no c' 'cp dir c' 'cp a dir' 'cp private c'", "home/new 1"),
    ("batch \"put a $LONG\" \"put a x$LONG\" \"mkdir x$LONG\" \"cd x$LONG\"", "Bad message"),
    (
        "batch \"put a $E8\" \"put b $E9\" \"rename $E8 dir/$E8\" \"symlink $E9 l\" 'get l'",
        r"home/dir/caf\xe8",
    ),
    ("batch \"mkdir $E8\" \"cd $E8\" pwd 'put -r odd' 'get -r odd back'", r"local/back/caf\xe9"),
    // scp
    ("scp -p a b host:empty", "home/empty/a 100751"),
    ("scp -rp odd host:new", r"home/new/caf\xe8"),
    ("scp -rp host:odd new", r"local/new/caf\xe9"),
    ("scp \"odd/$E8\" \"host:$E9\"", r"home/caf\xe9"),
    ("scp 'host:odd/caf*' empty", r"local/empty/caf\xe8"),
    // The order of the messages is that of the directory.
    ("{ scp -r host:. new; echo $?; } 2>&1 | sort", "local/new/dir/c"),
    ("{ scp -r . host:new; echo $?; } 2>&1 | sort", "home/new/dir/c"),
    ("scp host:private c", "exit status: 1"),
    ("scp a host:no/", "exit status: 1"),
    ("scp a host:", "home/a 100751"),
    ("scp a 'host:~/new'", "home/new 1"),
    ("scp -r dir 'host:~/dirlink/../new'", "home/new/c"),
    ("scp 'host:~bin/true' c", "local/c 1"),
    ("scp a 'host:~no-such-user/c'", "no such user"),
    ("scp a 'host:~bin/no/such'", "No such file"),
];

/// The cases in which the agent differs on purpose.
pub(super) const DIFFERENCES: &[(&str, &str)] = &[
    // OpenSSH waits until a program opens the other end.
    ("scp a host:fifo", "exit status: 1"),
    // OpenSSH lists nothing, and the copy succeeds.
    ("chmod 444 ../home/dir; scp -r host:dir new", "exit status: 1"),
    // OpenSSH replaces the link.
    ("batch 'rename -l dir dangling'", "home/dangling 120777"),
];
