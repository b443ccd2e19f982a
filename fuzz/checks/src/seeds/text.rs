//! Initial inputs in the formats that users and other programs write.

use crate::{compressed, gelf_chunk};

fn bytes(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

pub(super) fn syslog_messages() -> Vec<Vec<u8>> {
    bytes(&[
        r#"<165>1 2003-10-11T22:14:15.003Z host app 99 ID [a@1 b="x \]\" y"][c] two words"#,
        "<14>1 - - - - - - \u{feff}text",
        "<30>Oct 11 22:14:15 host cron[42]: began",
        "19 <11>app: \x1b[31mone\ntwo",
    ])
}

pub(super) fn gelf_messages() -> Vec<Vec<u8>> {
    let full = br#"{"short_message":"a","full_message":"a\n\u001b","level":3,"_app":"web"}"#;
    let chunks = [gelf_chunk(1, 1, 2, &full[9..]), gelf_chunk(1, 0, 2, &full[..9])];
    let mut seeds = bytes(&[r#"{"version":"1.1","short_message":"a","facility":"cron"}"#]);
    seeds.extend([full.to_vec(), chunks.join(&b'\n')]);
    seeds.extend(compressed(full));
    seeds
}

pub(super) fn inputs() -> Vec<Vec<u8>> {
    let key = format!("AAAAC3NzaC1lZDI1NTE5AAAAI{}", "A".repeat(43));
    let mut seeds = bytes(&[
        "1.5 GiB",
        "1h, 30 min",
        "P1DT2H",
        "01:30:00",
        "Fri-Mon, wed",
        "9am – 17:30",
        "udp://[fd00::1]:7300",
        "https://knot.example:8443/",
        "http://[::1]:81/back?code=a b#c",
        "HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:81/done",
        "location: /done?a=b",
        "/a//${{ .b }}/",
        &format!("\u{feff}# a\r\ncert-authority ssh-ed25519 {key} me\r\n"),
        &format!(
            "---- BEGIN SSH2 PUBLIC KEY ----\nComment: a\\\nb\n{key}\n---- END SSH2 PUBLIC KEY ----"
        ),
        "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n",
        "-----BEGIN EC PRIVATE KEY----- MAA= -----END EC PRIVATE KEY-----",
    ]);
    seeds.extend([b"\xff\xfe4\0g\0\r\0\n\0".to_vec(), b"\x30\x06\x30\0\x30\0\x03\0".to_vec()]);
    seeds
}

pub(super) fn repositories() -> Vec<Vec<u8>> {
    bytes(&[
        "git clone https://anna@Git.Example:443/team/a%20b.git/",
        "ssh://git@[::1]:2222/~anna/app",
        "git@git.example:/srv/app/.git",
        "git.example/team/*",
        "https://git.example/team/app/pulls/7/files",
        "https://git.example/team/app/src/branch/fix/a%20b/c.rs#L1",
        "https://git.example/team/sub/app/-/merge_requests/7",
        "https://git.example/projects/TEAM/repos/app/browse?at=refs%2Fheads%2Ffix",
        "https://bitbucket.org/team/app/src/0123abc/?at=fix",
        "pull/7/head",
        "./.devcontainer/web",
    ])
}

pub(super) fn scim_filters() -> Vec<Vec<u8>> {
    bytes(&[
        r#"userName eq "anna" and active eq true"#,
        r#"urn:ietf:params:scim:schemas:core:2.0:User:id Eq "\u0037""#,
        r#"emails[type eq "work" and primary eq null].value eq "a@b""#,
        r#"emails[type eq "home"].value"#,
        r#"emails[value eq "a@b"]"#,
        "name.givenName",
    ])
}

/// Valid files. Each has a few fields, so that most mutations leave the others intact.
pub(super) fn template_files() -> Vec<Vec<u8>> {
    [
        "# above\ndescription: 'a: b' # after\n\nretired: false # off\n# end",
        "command: sh -c 'echo \"a b\"'\nenvironment: {A: &a 1, B: *a}\ngroups: [dev]",
        "ports:\n  ssh: 22/tcp/2222\nmounts: {/a: '/b:ro'}\nregistry: {user: me, password: x}",
        "volumes:\n  a: /a\n  b: {path: /b, size: 2g, keep: true}\nmemory: 512m\ncpus: 0.5",
        "parameters:\n  a: {type: choice, choices: [x, y], default: x}\n  b: {pattern: 'a*'}",
        "parameters: {n: {type: number, min: 1, max: 2.5}}\nzones:\n  - '!a' # not there",
        "parameters: {p: {type: secret}}\nnetwork: ${{ .param.p | lower if true else 'a' }}",
        "parameters: {p: {}}\nstartup_script: |\n  a \"$(b ${{ .param.p }})\" <<E\n  ${{ .param.p }}\n  E",
        "parameters: {p: {}}\ncommand: [sh, -c, \"eval 'a ${{ .param.p | quote }}'\"]",
        "health: {check: 'tcp:80', interval: 30s}\nschedule: {fri: 22:00-06:00, start: true}",
        "'idle_timeout': 1h # quoted\nagent_links: 3\nparameters: {n: {type: number, min: 1}}",
        "x-a: &a [A=b, {name: B, value: c}]\nenvironment: *a\nzones: a, b\nports:\n---",
        "command: cd /a && b \"$C\"\nvolumes: [a:/a/]\nschedule: {Sat-mon: 9am-5pm}\nmemory: 1.5Gi",
        "repositories: ['*', a.example/b]\ndevcontainer: true\nallow_sudo: true\nruntime: c",
        "services:\n  a: {image: a, volumes: [d:/d], memory: 1g}\n  b: {image: b, depends_on: a}",
        "backup: {interval: 6h, keep: {last: 3}}\nfeatures: {ssh: false}\nreadme: >+\n  a\n\n",
    ]
    .map(|fields| format!("name: a\nplatform: docker\nimage: b\n{fields}\n").into_bytes())
    .to_vec()
}
