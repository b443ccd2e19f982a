//! Runs rendered scripts in real shells, and compares the bytes that arrive.

use std::process::Command;

use knot_core::model::Template;
use knot_test_support::engine::have;
use proptest::prelude::*;

use crate::render::{Named, Names, render};

const SHELLS: [&[&str]; 3] = [&["dash"], &["bash"], &["busybox", "sh"]];
const BASH: [&[&str]; 1] = [&["bash"]];
const HOSTILE: &str = "pa$$w0rd`echo RAN`";

/// Scripts in which `§` is an expression, and their output, in which it is the value. `p` prints each
/// argument in brackets. With and without `quote`, any value arrives as one word.
const ONE_WORD: &[(&str, &str)] = &[
    (r#"p "§" "a§b" '§'"#, "[§][a§b][§]"),
    (r#"a=§; b=x§"y" c=1; export d=§; p "$a" "$b" "$d""#, "[§][x§y][§]"),
    (r#"f() { local a=§; p "$a"; }; f"#, "[§]"),
    (r#"p "$(p "§")" "`p "§"`" "`p \"§\"`""#, "[[§]][[§]][[§]]"),
    (r#"a=`b=\`p "§"\`; p "$b"`; p "$a""#, "[[[§]]]"),
    (r#"p "${no:-§}" "${no:-"§"}" "${no:-'§'}" "${no-${no-a§}}""#, "[§][§]['§'][a§]"),
    (r#"a=${no:-§}; b="§."; p "$a" "${b#§}" "${b%§.}""#, "[§][.][]"),
    (r#"e=1; p "$e§" "$§" "\§" "\\§" "\$§""#, r"[1§][$§][\§][\§][$§]"),
    (r#"a=$§ b=\§; p "$a" "$b""#, "[$§][§]"),
    ("p a # it's §\n# \"§\np \"§\"", "[a][§]"),
    ("case § in\n§x) p no;;\n(a§|§) p \"§\";;\nesac", "[§]"),
    ("set -- 1; for a do case 'no match' in\n§) p no;;\n*|§) p yes; esac; break; done", "[yes]"),
    ("case 'no match' in\n§) p no;;\n§ ) p no\nesac; p end", "[end]"),
    (r#"p "$(case a in a) p "§";; esac)" "$((1 << (2)))§""#, "[[§]][4§]"),
    ("cat <<EOF\n§\nit's \"$((1+1))\" $(p \"§\")\nEOF", "§\nit's \"2\" [§]\n"),
    ("cat <<'EOF'\n§\n$a `b` \\\nEOF\np \"§\"", "§\n$a `b` \\\n[§]"),
    ("cat <<-\\E; cat <<\"a b\"\n\t§\n\tE\n§\n_knot_end_0\na b", "§\n§\n_knot_end_0\n"),
    ("a=$(cat <<'EOF'\n§\n$.\nEOF\n); p \"$a\"", "[§\n$.]"),
    ("a=`cat <<'EOF'\n§\n$.\nEOF\n`; p \"$a\"", "[§\n$.]"),
    (r#"sh -c 'printf "[%s]" "§" '\''§'\'"#, "[§][§]"),
    (r#"e=1; env sh -ec "printf '[%s]' $e \"§\" '§'""#, "[1][§][§]"),
    (r#"sh -c "sh -c 'printf [%s] \"§\"'""#, "[§]"),
    ("sh <<EOF\nprintf '[%s]' \"§\"\nEOF", "[§]"),
    ("cat <<'EOF' | sh\ncat <<'END'\n§\n$.\nEND\nEOF", "§\n$.\n"),
    (r#"eval "a=§;" p '"$a"'; (trap 'p $? "§"' EXIT; exit 3)"#, "[§][3][§]"),
];

/// Like [`ONE_WORD`], for places that split a list of plain words, unless it has `quote`.
const ARGUMENTS: &[(&str, &str)] = &[
    ("p § a§b \\\n §", "[§][a§b][§]"),
    (r#"p "$(p §)" "`p §`" ${no:-§}"#, "[[§]][[§]][§]"),
    (r"e=1; p $e§ $§ \§", "[1§][$§][§]"),
    ("for a in §; do p \"$a\"; done; p then § { §", "[§][then][§][{][§]"),
    ("p $(true) § 2>&1 §; p §>&1", "[§][§][§]"),
    ("sh -c 'printf [%s] §'; eval p §", "[§][§]"),
];

/// Like [`ONE_WORD`], for places in which `quote` adds quotes to the text.
const TEXT: &[(&str, &str)] = &[
    (r"p 'a§b' '$§' '\§'", r"[a§b][$§][\§]"),
    ("cat <<EOF\na§ $§ \\§\nE§\n${no:-§}\nEOF", "a§ $§ \\§\nE§\n§\n"),
    ("cat <<'EOF'\na§ $§ \\§\n§§\nEOF", "a§ $§ \\§\n§§\n"),
];

/// Like [`TEXT`], in the syntax of bash.
const ONLY_BASH: &[(&str, &str)] = &[
    (r"p $'\t§\'' $'\x4§' $'§'", "[\t§'][\x04§][§]"),
    ("a=(\n\"§\" # §\n[5]=§\n); p \"${a[@]}\"", "[§][§]"),
    ("[[ -n a &&\n § == § ]] && p yes; cat <<<§", "[yes]§\n"),
    (r#"a=x; p "${a/x/§}"; cat <(p "§"); function f { p "§"; }; f"#, "[§][§][§]"),
];

fn rendered(script: &str, value: Named) -> Result<String, String> {
    let mut names = Names::default();
    names.insert("var.v", value);
    names.insert("var.empty", Named::text(""));
    let template = Template {
        name: "a".to_owned(),
        platform: "local".to_owned(),
        startup_script: script.to_owned(),
        ..Template::default()
    };
    render(&template, &names).map(|filled| filled.startup_script).map_err(|why| why.to_string())
}

/// Runs a script next to the files `a.txt` and `b.txt`, and checks its output in each shell.
#[track_caller]
fn check_with(shells: &[&[&str]], script: &str, value: Named, expected: &str) {
    let directory = tempfile::tempdir().unwrap();
    for name in ["a.txt", "b.txt"] {
        std::fs::write(directory.path().join(name), "").unwrap();
    }
    let script = format!("p() {{ printf '[%s]' \"$@\"; }}\n{script}\n");
    let text = value.value.clone();
    let filled = rendered(&script, value).unwrap();
    for shell in shells {
        let mut command = Command::new(shell[0]);
        command.args(&shell[1..]).args(["-c", &filled]).current_dir(&directory).env("HOME", "/h");
        let output = command.output();
        if have(shell[0], output.is_ok()) {
            let output = output.unwrap();
            let printed = [&output.stdout, &output.stderr].map(|all| String::from_utf8_lossy(all));
            assert_eq!(printed, [expected, ""], "{shell:?} with {text:?}:\n{filled}");
        }
    }
    assert_eq!(directory.path().read_dir().unwrap().count(), 2, "{text:?} ran:\n{filled}");
}

#[track_caller]
fn check(script: &str, value: &str, expected: &str) {
    check_with(&SHELLS, &script.replace('§', "${{ .var.v }}"), Named::text(value), expected);
}

fn arrives_everywhere(value: &str) {
    let run = |shells: &[&[&str]], tables: &[&[(&str, &str)]], expression: &str| {
        let (scripts, outputs): (Vec<_>, Vec<_>) = tables.concat().into_iter().unzip();
        let script = scripts.join("\n").replace('§', expression);
        check_with(shells, &script, Named::secret(value), &outputs.concat().replace('§', value));
    };
    let is_one_word =
        value.contains(['$', '\n', '\'']) || !(value.is_empty() || value.contains([' ', '\t']));
    let arguments = if is_one_word { ARGUMENTS } else { &[] };
    run(&SHELLS, &[ONE_WORD, arguments, TEXT], "${{ .var.v }}");
    run(&SHELLS, &[ONE_WORD, ARGUMENTS], "${{ .var.v | quote }}");
    run(&BASH, &[ONLY_BASH], "${{ .var.v }}");
}

#[test]
fn awkward_values_arrive_unchanged() {
    for value in
        [HOSTILE, "", "two words", "EOF", "OF", "a\nEOF\n>RAN\n\n", "*", "-n", "esac", "é", "\\"]
    {
        arrives_everywhere(value);
    }
}

fn values() -> impl Strategy<Value = String> {
    let pieces = [
        "$(>RAN)",
        "`>RAN`",
        ";>RAN;",
        "\nEOF\n",
        "\nEND\n",
        "_knot_end_0",
        "${{",
        "}}",
        "${HOME}",
        "a[$(>RAN)]",
        "~/",
        "*.txt",
        "'\\''",
        "%s",
        "é",
        "ぃ",
        "😀",
        "\u{81}",
    ];
    let piece = prop_oneof![
        prop::sample::select(pieces.to_vec()).prop_map(str::to_owned),
        "[ -~]",
        "[$`'\"\\\\ \n\t\r{}()#&!]",
    ];
    prop::collection::vec(piece, 1..8).prop_map(|pieces| pieces.concat())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 12,
        max_shrink_iters: 100,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_value_arrives_unchanged(value in values()) {
        arrives_everywhere(&value);
    }
}

proptest! {
    #[test]
    fn any_script_is_written_without_a_panic_and_keeps_its_lines(
        script in r#"(§|§|sh -c |eval |case |<<|EOF|\[\[ |#!|[a=$`'"\\ \n{}()\[\]<;|#:-]){0,30}"#,
    ) {
        let source = script.replace("${{", "").replace('§', "${{ .var.v | quote }}");
        if let Ok(filled) = rendered(&source, Named::text("a\n$b")) {
            prop_assert_eq!(filled.matches('\n').count(), source.matches('\n').count());
        }
    }
}

#[test]
fn plain_words_are_arguments() {
    for (value, arguments) in [
        ("", "[.]"),
        (" git  curl\tjq ", "[git][curl][jq][.]"),
        ("--flag=x -v", "[--flag=x][-v][.]"),
        ("-L https://a.example/?b=1&c=*#d", "[-L][https://a.example/?b=1&c=*#d][.]"),
        ("a[b] c@^1.2 *", "[a[b]][c@^1.2][*][.]"),
        ("~/dir *.txt ~", "[/h/dir][a.txt][b.txt][~][.]"),
        ("a; b", "[a; b][.]"),
    ] {
        check("p § .", value, arguments);
    }
    check(r#"a=§; p "$a" "§""#, "~/my dir", "[/h/my dir][~/my dir]");
    check_with(&SHELLS, "p ${{ .var.v }}", Named::secret("~/a *.txt"), "[~/a][*.txt]");
    check("§ c", "p a b", "[a][b][c]");
    check("p $((§ * 2)) $(($(p § | wc -c)))", "1 + 2", "[5][9]");
}

#[test]
fn a_script_with_plain_values_has_them_in_place() {
    let script = "#!/bin/§\nf_§() { §=${§}; }\ncat <<'E_§' >§ # §\n$a\nE_§\ncat <<'E'\n$a §\nE\nsu -c 'a \"§\"' ~§";
    let filled = rendered(&script.replace('§', "${{ .var.v }}"), Named::text("sh")).unwrap();
    assert_eq!(filled, script.replace('§', "sh"));
}

#[test]
fn a_value_that_is_alone_as_a_command_is_code() {
    for script in [
        "§",
        "true && § # comment",
        "if true; then §; fi",
        "case a in a) §;; esac",
        "f() { a=1 § 2>&1; }; f",
        "(§) | cat",
        "printf %s \"$(§)\"",
        "eval \"§\"",
        "eval ${{ .var.v | quote }}",
        "p() { :; }; eval 'p() { printf [%s] $1; }; §'",
        "true ${{ ('; ' ~ .var.v) | raw }}",
    ] {
        check(script, "p a && p \"$HOME\"", "[a][/h]");
    }
    check("${{ .var.v | quote }} 2>/dev/null || p no", "p a; p b", "[no]");
    let python = "#!/usr/bin/python3\nprint('$')";
    assert_eq!(rendered("${{ .var.v }}", Named::text(python)).unwrap(), python);
}

#[test]
fn the_strings_of_an_expression_are_code() {
    for (expression, output) in [
        ("'a && p b' if .var.v else ''", "[a][b]"),
        ("'no' if .var.empty", "[]"),
        (".var.empty | default('$HOME')", "[/h]"),
        (".var.v | default('$HOME')", "[§]"),
        (".var.empty or '$HOME'", "[/h]"),
        (".var.v and ('a; p ' ~ .var.v)", "[a][§]"),
        ("(' \"$home/' | upper ~ .var.v ~ '\" ') | trim if .var.v != 'if' else 'b'", "[/h/§]"),
        ("('$HOME/ ' ~ .var.v) | quote", "[/h/ §]"),
        ("('a ' ~ .var.v) | quote", "[a §]"),
        ("'$HOME' | quote", "[/h]"),
    ] {
        check(&format!("p ${{{{ {expression} }}}}"), HOSTILE, &output.replace('§', HOSTILE));
    }
}

#[test]
fn filters_write_quotes_into_text_for_other_programs() {
    check("cat <<EOF\na = ${{ .var.v | quote }}\nEOF", "b \"c\"", "a = \"b \\\"c\\\"\"\n");
    let sourced = "eval \"$(printf %s 'p ${{ .var.v | quote }}')\"";
    check(sourced, HOSTILE, &format!("[{HOSTILE}]"));
    let json = "${{ .var.v | json }}";
    let expected = r#"[$a"][{"a": "$a\""}]["$a\""]"#;
    check(&format!(r#"p {json} '{{"a": {json}}}' "{json}""#), "$a\"", expected);
}

#[test]
fn a_value_is_refused_where_a_shell_would_evaluate_it() {
    for script in [
        "echo $((§ + 1))",
        "echo $[§]",
        "((a = \"§\"))",
        "for ((a = 0; a < §; a++)); do :; done",
        "let a=§",
        "declare -i a=§",
        "[[ § -gt 1 ]]",
        "[[ 1 -eq \"§\" ]]",
        "echo ${a:§}",
        "echo ${a[§]}",
        "a[§]=1",
        "echo ${§}",
        "cat <<§",
        "#!/bin/sh §",
        "bash -c 'echo $((§))'",
    ] {
        let script = script.replace('§', "${{ .var.v }}");
        let message = rendered(&script, Named::secret("a[$(hunter2)]")).unwrap_err();
        assert!(message.contains("${{ .var.v }}") && !message.contains("hunter2"), "{message}");
        assert!(rendered(&script, Named::secret("12")).is_ok(), "{script}");
    }
    let deep = format!("{}${{{{ .var.v }}}}", "$(".repeat(5_000));
    assert!(rendered(&deep, Named::text("a")).unwrap_err().contains("nested too deeply"));
}

#[test]
fn the_first_line_and_line_numbers_stay() {
    let filled = rendered("#!/bin/bash\na=${{ .var.v }}\n", Named::text("b\nc\n")).unwrap();
    assert!(filled.starts_with("#!/bin/bash\n") && filled.lines().count() == 2, "{filled}");
}
