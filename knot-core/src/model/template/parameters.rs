//! Parameters: values that a template asks each space for.
//!
//! The template stores each part of a parameter as an entry of its own, `<name>/<part>`. So two
//! users can change different parts of a parameter at the same time, and both changes stay.

use std::collections::BTreeMap;

use super::Template;
use crate::{
    model::string_enum,
    schema::{FieldValue as _, Scalar},
};

/// Maximum length of a value, in bytes.
const MAX_VALUE_LEN: usize = 16 << 10;

string_enum! {
    /// The type of a parameter's values.
    pub enum ParameterKind {
        /// A string, which must match the pattern if there is one.
        #[default]
        Text = "text",
        /// A number.
        Number = "number",
        /// `true` or `false`.
        Bool = "bool",
        /// One of several strings.
        Choice = "choice",
        /// A string that is sealed and never shown again.
        Secret = "secret",
    }
}

/// A parameter, as declared in its template.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Parameter {
    /// The type of the values.
    pub kind: ParameterKind,
    /// A description for users.
    pub description: String,
    /// The value of spaces that set none.
    pub default: Option<String>,
    /// The allowed values of type `choice`.
    pub choices: Vec<String>,
    /// A regular expression that must match the complete value; empty for any value.
    pub pattern: String,
    /// The smallest allowed number.
    pub min: Option<f64>,
    /// The largest allowed number.
    pub max: Option<f64>,
    /// Whether a space must set a value if there is no default.
    pub required: bool,
}

impl Parameter {
    /// The names of the parts.
    pub const PARTS: [&'static str; 8] =
        ["type", "description", "default", "choices", "pattern", "min", "max", "required"];

    /// Returns the entries for the template's field `parameters`.
    pub fn entries(&self, name: &str) -> Vec<(String, String)> {
        let filled = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        let choices = match self.choices.to_scalar() {
            Scalar::Text(text) => filled(&text),
            _ => None,
        };
        let parts = [
            ("type", Some(self.kind.to_string())),
            ("description", filled(&self.description)),
            ("default", self.default.clone()),
            ("choices", choices),
            ("pattern", filled(&self.pattern)),
            ("min", self.min.map(|number| number.to_string())),
            ("max", self.max.map(|number| number.to_string())),
            ("required", self.required.then(|| "true".to_owned())),
        ];
        let entries = parts.into_iter();
        entries.filter_map(|(part, value)| Some((format!("{name}/{part}"), value?))).collect()
    }

    /// Checks a value against the type and bounds, but not against the pattern.
    ///
    /// # Errors
    /// The value is invalid. The message says what is expected, for the user who entered the value.
    pub fn accepts(&self, value: &str) -> Result<(), String> {
        if value.len() > MAX_VALUE_LEN {
            return Err(format!("the value is too long: expected at most {MAX_VALUE_LEN} bytes"));
        }
        if value.contains('\0') {
            return Err("the value contains a zero byte".to_owned());
        }
        match self.kind {
            ParameterKind::Text | ParameterKind::Secret => Ok(()),
            ParameterKind::Bool if matches!(value, "true" | "false") => Ok(()),
            ParameterKind::Bool => Err("expected true or false".to_owned()),
            ParameterKind::Choice if self.choices.iter().any(|choice| choice == value) => Ok(()),
            ParameterKind::Choice => Err(format!("expected one of {}", self.choices.join(", "))),
            ParameterKind::Number => self.accepts_number(value),
        }
    }

    fn accepts_number(&self, value: &str) -> Result<(), String> {
        let number = value.parse::<f64>().ok().filter(|number| number.is_finite());
        let number = number.ok_or_else(|| "expected a number, such as 3 or 0.5".to_owned())?;
        match (self.min, self.max) {
            (Some(min), _) if number < min => Err(format!("expected at least {min}")),
            (_, Some(max)) if number > max => Err(format!("expected at most {max}")),
            _ => Ok(()),
        }
    }
}

impl Template {
    /// Returns the parameters by name.
    ///
    /// If a parameter was deleted while another server changed it, some parts may be left. Without
    /// a type, they are ignored.
    pub fn declared(&self) -> BTreeMap<String, Parameter> {
        let mut parameters: BTreeMap<String, Parameter> = self
            .parameters
            .iter()
            .filter_map(|(key, word)| {
                let name = key.strip_suffix("/type")?;
                let kind = ParameterKind::from_name(word)?;
                Some((name.to_owned(), Parameter { kind, ..Parameter::default() }))
            })
            .collect();
        for (key, value) in &self.parameters {
            let Some((name, part)) = key.rsplit_once('/') else { continue };
            let Some(parameter) = parameters.get_mut(name) else { continue };
            match part {
                "description" => parameter.description.clone_from(value),
                "default" => parameter.default = Some(value.clone()),
                "choices" => {
                    let list = Vec::from_scalar(&Scalar::Text(value.clone()));
                    parameter.choices = list.unwrap_or_default();
                }
                "pattern" => parameter.pattern.clone_from(value),
                "min" => parameter.min = value.parse().ok(),
                "max" => parameter.max = value.parse().ok(),
                "required" => parameter.required = value == "true",
                _ => {}
            }
        }
        parameters
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_round_trip_through_entries() {
        let number = Parameter {
            kind: ParameterKind::Number,
            description: "how many".to_owned(),
            default: Some("2".to_owned()),
            min: Some(1.0),
            max: Some(2.5),
            required: true,
            ..Parameter::default()
        };
        let choice = Parameter {
            kind: ParameterKind::Choice,
            choices: vec!["a".to_owned(), "b\nc".to_owned()],
            ..Parameter::default()
        };
        let all = [("count", &number), ("which", &choice)];
        let parameters = all.iter().flat_map(|(name, parameter)| parameter.entries(name)).collect();
        let template = Template { parameters, ..Template::default() };
        let declared = template.declared();
        assert_eq!((declared.get("count"), declared.get("which")), (Some(&number), Some(&choice)));
    }

    #[test]
    fn values_must_match_the_type_and_bounds() {
        let of = |kind| Parameter { kind, ..Parameter::default() };
        let number = Parameter { min: Some(1.0), max: Some(4.0), ..of(ParameterKind::Number) };
        for (value, accepted) in
            [("1", true), ("4.0", true), ("0", false), ("5", false), ("x", false)]
        {
            assert_eq!(number.accepts(value).is_ok(), accepted, "{value}");
        }
        assert!(of(ParameterKind::Bool).accepts("yes").is_err());
        let choice = Parameter { choices: vec!["a".to_owned()], ..of(ParameterKind::Choice) };
        assert!(choice.accepts("a").is_ok() && choice.accepts("b").is_err());
        assert!(of(ParameterKind::Text).accepts("a\0").is_err());
    }

    #[test]
    fn leftovers_of_a_deleted_parameter_are_ignored() {
        let parameters = [("gone/default".to_owned(), "1".to_owned())].into();
        assert!(Template { parameters, ..Template::default() }.declared().is_empty());
    }
}
