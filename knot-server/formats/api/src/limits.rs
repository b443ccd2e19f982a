//! Limits on what the spaces of one user may use together.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::size;

/// Limits on what the spaces of one user may use together.
///
/// Each value is a number, or `unlimited`. For memory and disk, it can be a size, such as `16g`. In a
/// request, fields that are left out stay as they are, and an empty string removes the limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Limits {
    /// The number of spaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spaces: Option<String>,
    /// The number of spaces that run at the same time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running: Option<String>,
    /// The number of CPUs for all running spaces, such as `2.5`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpus: Option<String>,
    /// The memory for all running spaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<String>,
    /// The size of the files in all spaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<String>,
}

impl Limits {
    /// Returns the limit for a resource of [`ResourceUsage`]; empty if there is none.
    pub fn of(&self, resource: &str) -> &str {
        let limit = match resource {
            "spaces" => &self.spaces,
            "running" => &self.running,
            "cpus" => &self.cpus,
            "memory" => &self.memory,
            "disk" => &self.disk,
            _ => &None,
        };
        limit.as_deref().unwrap_or_default()
    }
}

/// The resource usage of a user's spaces, and the user's limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserLimits {
    /// The user's own limits. For everything else, the largest limit of the user's groups applies, or
    /// else the one for all users.
    pub own: Limits,
    /// The usage and the limit of each resource.
    pub usage: Vec<ResourceUsage>,
}

/// A user's usage of one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ResourceUsage {
    /// `spaces`, `running`, `cpus`, `memory` or `disk`.
    pub resource: String,
    /// What is in use: a number of spaces, thousandths of a CPU, or bytes. CPUs and memory count as
    /// far as templates limit them; null if the template of a running space does not.
    pub used: Option<u64>,
    /// The limit in the same unit; null if there is none.
    pub limit: Option<u64>,
}

impl ResourceUsage {
    /// Returns the name of the resource for users.
    pub fn label(&self) -> &str {
        match self.resource.as_str() {
            "spaces" => "Spaces",
            "running" => "Running spaces",
            "cpus" => "CPUs",
            "memory" => "Memory",
            "disk" => "Disk",
            other => other,
        }
    }

    /// Returns what is in use, for users.
    pub fn used_text(&self) -> String {
        amount(&self.resource, self.used)
    }

    /// Returns the limit for users.
    pub fn limit_text(&self) -> String {
        amount(&self.resource, self.limit)
    }

    /// Returns what is in use and the limit, if there is one, for users: `6 of 5`.
    pub fn text(&self) -> String {
        match self.limit {
            Some(_) => format!("{} of {}", self.used_text(), self.limit_text()),
            None => self.used_text(),
        }
    }

    /// Returns whether more is in use than the limit allows. That can happen after a network partition,
    /// or if an admin lowers the limit.
    pub fn is_exceeded(&self) -> bool {
        self.limit.is_some_and(|limit| self.used.is_none_or(|used| used > limit))
    }
}

/// Formats an amount of a resource for users, such as `1.5 GiB` of `memory`. `None` is unlimited.
pub fn amount(resource: &str, amount: Option<u64>) -> String {
    match (resource, amount) {
        (_, None) => "unlimited".to_owned(),
        ("memory" | "disk", Some(bytes)) => size(bytes),
        ("cpus", Some(thousandths)) => {
            let decimals = format!("{:03}", thousandths % 1_000);
            let number = format!("{}.{decimals}", thousandths / 1_000);
            number.trim_end_matches('0').trim_end_matches('.').to_owned()
        }
        (_, Some(number)) => number.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_have_the_unit_of_their_resource() {
        for (resource, number, text) in [
            ("spaces", Some(10), "10"),
            ("memory", Some(3 << 29), "1.5 GiB"),
            ("cpus", Some(0), "0"),
            ("cpus", Some(10_000), "10"),
            ("cpus", Some(2_050), "2.05"),
            ("disk", None, "unlimited"),
        ] {
            assert_eq!(amount(resource, number), text);
        }
    }

    #[test]
    fn a_limit_is_exceeded_only_by_more_than_it_allows() {
        let usage = |used, limit| ResourceUsage { resource: "memory".to_owned(), used, limit };
        assert!(usage(Some(6), Some(5)).is_exceeded() && usage(None, Some(5)).is_exceeded());
        assert!(!usage(Some(5), Some(5)).is_exceeded() && !usage(None, None).is_exceeded());
    }
}
