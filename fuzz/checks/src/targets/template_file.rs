//! Template files, with their comments, rules and expressions.

use knot_core::model::Template;
use knot_templates::{render, template_file};

/// An error points at a line of the file, or at its end.
fn check_error(text: &str, problem: &template_file::InvalidFile) {
    assert!(!problem.detail.is_empty());
    if let Some(location) = &problem.location {
        let lines = text.split(['\n', '\r']).count() as u64;
        assert!((1..=lines + 1).contains(&location.line), "{problem:?}");
    }
}

/// Applying the export of a template changes nothing.
fn check_export(file: &template_file::ParsedFile) {
    let groups = file.template.everybody.is_none().then(|| file.groups.clone());
    let exported = template_file::write(&file.template, groups).expect("YAML can represent it");
    let again = template_file::parse(&exported);
    let again = again.unwrap_or_else(|problem| panic!("{problem:?}\n{exported}"));
    assert_eq!(again.template, file.template, "\n{exported}");
    assert_eq!(again.groups, file.groups, "\n{exported}");
}

/// A start fills in the expressions, or fails without showing a secret.
fn check_start(template: &Template) {
    const SECRET: &str = "4f1c9e07b2d8";
    let mut names = render::Names::default();
    for parameter in template.declared().keys() {
        let value = render::Named::secret(format!("{SECRET} '\"$(`\\\n"));
        names.insert(format!("param.{parameter}"), value);
    }
    if let Err(violation) = render::render(template, &names) {
        assert!(!violation.message.contains(SECRET), "{violation:?}");
    }
}

pub fn check(text: &str) {
    match template_file::parse(text) {
        Err(problem) => check_error(text, &problem),
        Ok(file) => {
            check_export(&file);
            check_start(&file.template);
        }
    }
}
