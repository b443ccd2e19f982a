//! `knot space review`: prints the work of a confined token in a space.

use knot_api::review::{Review, visible};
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
    let marked = |text: &str, mark: &str| {
        Vec::from_iter(text.split_terminator('\n').map(|line| format!("{mark}{line}")))
    };
    let mut lines = review.warnings();
    let none = if review.has_withheld { " none shown" } else { " none recorded" };
    for (heading, entries) in review.sections() {
        lines.push(format!("{heading}:{}", if entries.is_empty() { none } else { "" }));
        for entry in entries {
            lines.push(format!("  {}  token {}  {}", entry.time, entry.token, entry.outcome));
            lines.extend(marked(&entry.text, "    | "));
            lines.extend(marked(&entry.detail, "    : "));
        }
    }
    if let (Some(base), Some(diff)) = (&review.base, &review.diff) {
        let end = if diff.is_empty() { " none" } else { "" };
        lines.push(format!(
            "Changes since {base:.12} (from the space, whose programs can forge them):{end}"
        ));
        lines.extend(marked(diff, "    | "));
    }
    if let Some(problem) = &review.diff_problem {
        lines.push(format!("No complete diff: {}", problem.replace('\n', " ")));
    }
    visible(&(lines.join("\n") + "\n"))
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
    fn a_command_cannot_write_a_heading_or_clear_the_screen() {
        let review = serde_json::json!({"commands": [{"text": "true\nCommands:\u{1b}[2J"}]});
        let shown = text(&serde_json::from_value(review).unwrap());
        assert!(shown.ends_with("    | true\n    | Commands:\\u{1b}[2J\n"), "{shown}");
    }
}
