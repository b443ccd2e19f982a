//! `knot space review`: prints the work of a confined token in a space.

use knot_api::review::{Review, ReviewChanges, visible};
use knot_api::routes;

use crate::client::ApiResponse;
use crate::context::Context;
use crate::failure::Failure;

pub(super) async fn show(context: &Context, name: &str, no_diff: bool) -> Result<(), Failure> {
    let query = [("no_diff", if no_diff { "true" } else { "false" })];
    let response: ApiResponse<Review> =
        context.client()?.query(&routes::REVIEW_SPACE.at([name]), &query).await?;
    context.output.show(&response.raw, |_| text(&response.value))
}

/// Every line from the token or the space has a mark, so that it cannot pass for a heading or an entry.
fn text(review: &Review) -> String {
    let mut lines = review.warnings();
    let none =
        if review.has_withheld || review.has_gaps { " none shown" } else { " none recorded" };
    for (heading, entries) in review.sections() {
        lines.push(format!("{heading}:{}", if entries.is_empty() { none } else { "" }));
        for entry in entries {
            lines.push(format!("  {}  token {}  {}", entry.time, entry.token, entry.outcome));
            lines.extend(marked(&entry.text, "    | "));
            lines.extend(marked(&entry.detail, "    : "));
        }
    }
    for branch in &review.branches {
        lines.push(format!(
            "Branch {}, at {}, in {}:",
            branch.title(),
            branch.commit,
            branch.repository
        ));
        lines.extend(changes(&branch.changes));
    }
    if let Some(unpushed) = &review.unpushed {
        lines.push("Not pushed:".to_owned());
        lines.extend(changes(unpushed));
    } else if review.branches.is_empty()
        && let Some(problem) = &review.diff_problem
    {
        lines.push(format!("No complete diff: {}", problem.replace('\n', " ")));
    }
    visible(&(lines.join("\n") + "\n"))
}

fn changes(changes: &ReviewChanges) -> Vec<String> {
    let mut lines = Vec::from_iter(changes.notes.iter().flat_map(|note| marked(note, "    ! ")));
    if let Some(problem) = &changes.problem {
        lines.push(format!("  No complete diff: {}", problem.replace('\n', " ")));
    }
    if changes.diff.is_some() {
        let since =
            changes.base.as_ref().map(|base| format!(" since {base:.12}")).unwrap_or_default();
        let end = if changes.is_empty() { " none" } else { "" };
        let source = match changes.is_from_host {
            true => "the git host",
            false => "the space, whose programs can forge them",
        };
        lines.push(format!("  Changes{since} (from {source}):{end}"));
    }
    lines.extend(changes.lines().into_iter().map(|line| format!("    | {line}")));
    lines
}

fn marked(text: &str, mark: &str) -> Vec<String> {
    Vec::from_iter(text.split_terminator('\n').map(|line| format!("{mark}{line}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn withheld_entries_are_not_called_missing() {
        let review = serde_json::json!({"has_withheld": true});
        let shown = text(&serde_json::from_value(review).unwrap());
        assert!(shown.contains("withheld") && !shown.contains("none recorded"), "{shown}");
    }

    #[test]
    fn a_branch_and_other_work_are_shown_apart() {
        let changes =
            serde_json::json!({"base": "0a", "diff": "-guard\n", "submodule_diff": "+inner\n"});
        let review = serde_json::json!({
            "branches": [{"repository": "app", "branch": "fix", "commit": "0b", "target": "main", "changes": changes}],
            "unpushed": {"diff": "", "notes": ["big is left out"], "is_partial": true}, "base": "00", "diff": "+misleading\n",
        });
        let shown = text(&serde_json::from_value(review).unwrap());
        let (branch, rest) = shown.split_once("Not pushed:").unwrap();
        assert!(branch.contains("Branch fix into main, at 0b, in app:"), "{shown}");
        assert!(branch.ends_with("    | -guard\n    | +inner\n"), "{shown}");
        assert!(rest.contains("! big is left out") && !rest.contains("none"), "{shown}");
        assert!(!shown.contains("misleading"), "{shown}");
    }

    #[test]
    fn an_empty_diff_says_so_next_to_a_note() {
        let review =
            serde_json::json!({"branches": [{"changes": {"diff": "", "notes": ["deleted"]}}]});
        let shown = text(&serde_json::from_value(review).unwrap());
        assert!(shown.ends_with("): none\n"), "{shown}");
    }

    #[test]
    fn a_command_cannot_write_a_heading_or_clear_the_screen() {
        let review = serde_json::json!({"commands": [{"text": "true\nCommands:\u{1b}[2J"}]});
        let shown = text(&serde_json::from_value(review).unwrap());
        assert!(shown.ends_with("    | true\n    | Commands:\\u{1b}[2J\n"), "{shown}");
    }
}
