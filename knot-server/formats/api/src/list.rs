//! The parameters of requests for lists.

#![allow(unused_qualifications, reason = "utoipa's macro produces them")]

use serde::{Deserialize, Serialize};
use utoipa::IntoParams;

/// The maximum number of items that a request can ask for. Without `limit`, a list is complete.
pub const MAX_LIST_LIMIT: usize = 1_000;

/// Selects a part of a list. Without parameters, a list is complete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct ListParams {
    /// The maximum number of items. If there are more, the header `link` contains the URL of the
    /// next page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 1000)]
    pub limit: Option<usize>,
    /// The position after which the page begins, from the header `link` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Conditions that all items must meet, as `field:value`, separated by commas. If the field is a
    /// list, one element must equal the value. An empty value matches an empty field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// The field to sort by, with a leading `-` for the reverse order. Lists in a field count by
    /// their length.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sort: Option<String>,
    /// The fields that each item in the response has, separated by commas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fields: Option<String>,
}
