//! Validation rules for the backup settings of templates.

use knot_core::model::BACKUP_RULES;

use super::{SECONDS_PER_DAY, Validator, script};

/// Maximum number of snapshots that one rule keeps. Every server has a record of each snapshot.
const MAX_KEPT: u64 = 100;

impl Validator<'_> {
    pub(super) fn backups(&mut self) {
        let template = self.template;
        let allowed = 1..=31 * SECONDS_PER_DAY;
        if template.backup_interval.is_some_and(|seconds| !allowed.contains(&seconds)) {
            self.report("backup_interval", "expected one second to 31 days");
        }
        for (name, count) in &template.backup_keep {
            let field = format!("backup_keep/{name}");
            if !BACKUP_RULES.contains(&name.as_str()) {
                let known = BACKUP_RULES.join(", ");
                self.report(field, format!("unknown rule `{name}`: expected one of {known}"));
            } else if *count > MAX_KEPT {
                self.report(field, format!("expected 0 to {MAX_KEPT}"));
            }
        }
        for (field, command) in
            [("backup_before", &template.backup_before), ("backup_after", &template.backup_after)]
        {
            self.check(field, script(command));
            if command.contains("${{") {
                self.report(field, "expressions do not work here: pass values in `environment`");
            }
        }
    }
}
