//! The additions with which the commands of a build use a proxy and further CAs.

use std::collections::BTreeSet;

use crate::{image::ImageName, variables::Variables};

/// Additions to each stage of a Dockerfile. By default there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preparation {
    /// Arguments that engines give to each `RUN` by themselves, such as `HTTP_PROXY`.
    ///
    /// The result never declares them, so the engine keeps them out of the image and its history. The file can use
    /// these values. Add a password only to those that the engine gets.
    pub proxies: Variables,
    /// Variables of each `RUN`, unless the file or its image sets them. The image does not keep them.
    pub variables: Vec<(String, String)>,
    /// Scripts that root runs before the first `RUN` of a stage that has a shell.
    pub scripts: Vec<String>,
    /// The images that are known to have `/bin/sh`.
    pub shells: BTreeSet<ImageName>,
    /// The [wildcards](crate::Prepared::wildcards) that match nothing. As in BuildKit, they are not an error.
    pub unmatched: BTreeSet<String>,
}

impl Preparation {
    /// Returns the pairs of an instruction, without those that would store or hide one of the proxies.
    pub(super) fn filter(
        &self,
        keyword: &str,
        pairs: &[(String, String)],
    ) -> Vec<(String, String)> {
        let mut kept = pairs.to_vec();
        kept.retain(|(name, value)| match (keyword, self.proxies.get(name)) {
            ("ARG", Some(_)) => false,
            ("ENV", Some(proxy)) => value != proxy && !value.is_empty(),
            _ => true,
        });
        kept
    }
}
