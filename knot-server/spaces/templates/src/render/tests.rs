//! Values of expressions, rejected expressions, and secrets in errors.

use proptest::prelude::*;

use super::*;

fn names() -> Names {
    let mut names = Names::default();
    names.insert("space.name", Named::text("dev"));
    names.insert("space.first_boot", Named::boolean(false));
    names.insert("user.timezone", Named::text(""));
    names.insert("var.token", Named::secret("hunter 2"));
    names.insert_missing("var.gone", "there is no variable gone");
    names
}

fn template(image: &str) -> Template {
    Template {
        name: "a".to_owned(),
        platform: "docker".to_owned(),
        image: image.to_owned(),
        ..Template::default()
    }
}

#[test]
fn expressions_become_values() {
    for (source, result) in [
        ("plain", "plain"),
        ("a-${{ .space.name }}-b", "a-dev-b"),
        ("${{space.name}}", "dev"),
        ("${{ .space.name | upper }}${{ 'x' ~ .space.name }}", "DEVxdev"),
        ("${{ .user.timezone | default('UTC') }}", "UTC"),
        ("${{ 'first' if .space.first_boot else 'again' }}", "again"),
        ("${{ .space.name | json }}", "\"dev\""),
        ("${{ '1.5' }}", "1.5"),
        ("$ {{ left }} as it is", "$ {{ left }} as it is"),
    ] {
        assert_eq!(text("f", source, &names()).unwrap(), result, "{source}");
    }
}

#[test]
fn expressions_are_filled_in_in_every_field_that_allows_them() {
    let name = || "/x/${{ .space.name }}".to_owned();
    let filled = Template {
        command: vec![name()],
        environment: [("A".to_owned(), name())].into(),
        volumes: [("v".to_owned(), name())].into(),
        mounts: [("/y/${{ .space.name }}".to_owned(), name())].into(),
        startup_script: name(),
        shutdown_script: name(),
        network: "${{ .space.name }}".to_owned(),
        ..template("r/${{ .space.name }}:1")
    };
    let filled = render(&filled, &names()).unwrap();
    assert_eq!((filled.image.as_str(), filled.network.as_str()), ("r/dev:1", "dev"));
    assert_eq!(filled.mounts, [("/y/dev".to_owned(), "/x/dev".to_owned())].into());
    let texts = [&filled.command[0], &filled.environment["A"], &filled.volumes["v"]];
    let scripts = [&filled.startup_script, &filled.shutdown_script];
    assert!(texts.into_iter().chain(scripts).all(|text| text == "/x/dev"));
}

#[test]
fn an_invalid_expression_is_an_error_with_its_field() {
    for (source, message) in [
        ("${{ .space.nam }}", ".space.nam"),
        ("${{ .param.size }}", "does not declare"),
        ("${{ space }}", ".space"),
        ("${{ .space.name", "no closing"),
        ("${{ }}", "empty"),
        ("${{ .space.name | }}", "invalid expression"),
        ("${{ 'a' * 1000000000 }}", "unsupported character"),
        ("${{ .space['name'] }}", "unsupported character"),
        ("${{ 'a }}", "unclosed string"),
    ] {
        let violations = violations(&template(source));
        assert_eq!(violations.len(), 1, "{source}");
        assert_eq!(violations[0].field, "image");
        assert!(violations[0].message.contains(message), "{source}: {}", violations[0].message);
    }
    let found = render(&template("${{ .var.gone }}"), &names()).unwrap_err();
    assert_eq!(found.to_string(), "in `image`: there is no variable gone");
    assert!(render(&template("${{ .space.name | nonsense }}"), &names()).is_err());
    assert_eq!(
        variables(&template("${{ .var.a }}")),
        [("a".to_owned(), "image".to_owned())].into()
    );
}

#[test]
fn no_error_quotes_a_secret() {
    let found = render(&template("${{ .var.token }}"), &names()).unwrap_err();
    assert!(!found.to_string().contains("hunter"), "{found}");
}

const HOSTILE: &str = "pa$$w0rd`echo RAN` '\"${{";

/// Returns the `command` that a start uses, for words in which `V` names a hostile value.
fn command(words: &[&str]) -> Vec<String> {
    let mut names = names();
    names.insert("var.v", Named::secret(HOSTILE));
    let command = words.iter().map(|word| word.replace('V', ".var.v")).collect();
    render(&Template { command, ..template("x") }, &names).unwrap().command
}

#[test]
fn words_of_a_command_arrive_unchanged() {
    let words = command(&["x", "${{ V }}", "${{ V | quote }}", "--a=${{ V | quote }}"]);
    assert_eq!(words, ["x", HOSTILE, HOSTILE, &format!("--a={HOSTILE}")]);
    let words = command(&["${{ .space.name | json }}", "print(${{ .space.name | quote }})"]);
    assert_eq!(words, ["\"dev\"", "print(\"dev\")"]);
    for words in [
        &["sh", "-c", "printf %s ${{ V }}"][..],
        &["/usr/bin/env", "bash", "-ec", "printf %s \"${{ V | quote }}\""],
        &["sh", "-c", "printf %s \"$1\"", "sh", "${{ V }}"],
    ] {
        let words = command(words);
        let output = std::process::Command::new(&words[0]).args(&words[1..]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), HOSTILE, "{words:?}");
    }
}

#[test]
fn a_command_in_one_string_keeps_its_expressions_intact() {
    for (text, words) in [
        ("a 'b c'", &["a", "b c"][..]),
        ("a -${{ .var.b | default('c d') }} e", &["a", "-${{ .var.b | default('c d') }}", "e"]),
        ("sh -c 'a ${{ .var.b ~ 'c' }}'", &["sh", "-c", "a ${{ .var.b ~ 'c' }}"]),
        (r#"a "${{ .var.b ~ \"c\" }}""#, &["a", r#"${{ .var.b ~ "c" }}"#]),
    ] {
        assert_eq!(split_command(text).unwrap(), words, "{text}");
    }
    assert_eq!(split_command("a '${{ .var.b }}"), None);
}

#[test]
fn a_health_check_is_filled_in_but_never_makes_a_stored_template_invalid() {
    let checking = |health: &str| Template { health: health.to_owned(), ..template("x") };
    let filled = |health: &str| health_command(&checking(health), &names());
    assert_eq!(filled("exec:test -d ${{ .space.name }}").unwrap().unwrap(), "test -d dev");
    assert_eq!(filled("exec:true").unwrap(), None);
    assert_eq!(filled("exec:ls ${{ .var.gone }}").unwrap_err().field, "health");
    assert_eq!(variables(&checking("exec:ls ${{ .var.a }}"))["a"], "health");
    for (command, is_misspelt) in
        [("grep '${{' f", false), ("grep '${{ a.b }}' f", false), ("ls ${{ .param.no }}", true)]
    {
        let health = format!("exec:{command}");
        assert_eq!(filled(&health).unwrap().unwrap(), command);
        assert_eq!(crate::validity::violations(&checking(&health)), []);
        assert_eq!(violation_when_saved(&checking(&health)).is_some(), is_misspelt, "{command}");
    }
}

#[test]
fn other_interpreters_get_plain_values_and_strings() {
    let mut names = names();
    let value = format!("{HOSTILE}\\\n#{{1}}é\u{2028}😀");
    names.insert("var.v", Named::secret(&value));
    let script = |text: &str| {
        let startup_script = text.replace('V', ".var.v");
        render(&Template { startup_script, ..template("x") }, &names).map(|to| to.startup_script)
    };
    assert_eq!(script("#!/bin/perl\n'${{ .space.name }}'").unwrap(), "#!/bin/perl\n'dev'");
    for (text, remedy) in [
        ("#!/usr/bin/python3\nprint('${{ V }}')", "`| quote`"),
        ("#!/usr/bin/env perl\nprint ${{ V | quote }}", "`environment`"),
    ] {
        let message = script(text).unwrap_err().message;
        assert!(message.contains(remedy) && !message.contains("w0rd"), "{message}");
    }
    let python = "#!/usr/bin/env -S python3.11 -u\nprint(${{ V | quote }}, ${{ V | json }})";
    let mut command = std::process::Command::new("python3");
    let output = command.args(["-X", "utf8", "-c", &script(python).unwrap()]).output();
    if knot_test_support::engine::have("python3", output.is_ok()) {
        assert_eq!(String::from_utf8_lossy(&output.unwrap().stdout), format!("{value} {value}\n"));
    }
}

#[test]
fn output_is_bounded() {
    let mut names = names();
    names.insert("var.long", Named::text("x".repeat(60_000)));
    let long = "${{ .var.long ~ .var.long }}".repeat(3);
    assert!(text("f", &long, &names).unwrap_err().message.contains("more than"));
    assert!(
        violations(&template(&format!("${{{{ '{}' }}}}", "x".repeat(600))))[0]
            .message
            .contains("at most")
    );
    let deep = format!("${{{{ {}1{} }}}}", "(".repeat(200), ")".repeat(200));
    assert!(text("f", &deep, &names).is_ok() || !violations(&template(&deep)).is_empty());
}

proptest! {
    #[test]
    fn any_text_is_validated_and_rendered_without_a_panic(
        inner in "[a-z.|()',~!=<> _0-9]{0,60}",
        around in "[^$]{0,20}",
    ) {
        let source = format!("{around}${{{{{inner}}}}}{around}");
        let is_valid = violations(&template(&source)).is_empty();
        if let Ok(filled) = text("f", &source, &names()) {
            prop_assert!(filled.contains(&around));
        } else if is_valid && names_in(&source).iter().all(|name| names().get(name).is_some()) {
            // Only an unknown filter or test is found as late as this.
            prop_assert!(inner.contains('|') || inner.contains('(') || inner.contains("is") || inner.contains(['<', '>', '~', '=']));
        }
    }

    #[test]
    fn a_text_without_expressions_is_unchanged(plain in "[^$]{0,100}") {
        prop_assert_eq!(text("f", &plain, &names()).unwrap(), plain);
    }
}
