//! Variables of templates. Secret values stay hidden.

use knot_api::Variable;
use knot_core::{model, replica::Doc};
use knot_server_state::{app::App, display::conflicts};
use knot_templates::template_file::notation::SEALED;

/// Returns all variables, sorted by name and zones.
pub fn all(app: &App) -> Vec<Variable> {
    let variables = app.replica.list::<model::Variable>();
    let mut variables: Vec<_> = variables.iter().map(|variable| show(app, variable)).collect();
    variables.sort_by(|a, b| (&a.name, &a.zones, &a.id).cmp(&(&b.name, &b.zones, &b.id)));
    variables
}

/// Returns a variable in the API's form.
pub fn show(app: &App, doc: &Doc<model::Variable>) -> Variable {
    let secret = doc.secret.is_some();
    let mut conflicts = conflicts(app, doc);
    // Two partitions may have set the variable, one of them as a secret. Hide both values.
    for conflict in &mut conflicts {
        if secret && conflict.field == "value" {
            conflict.values.iter_mut().for_each(|value| value.value = SEALED.into());
        }
    }
    Variable {
        id: doc.id().to_string(),
        name: doc.name.clone(),
        description: doc.description.clone(),
        zones: doc.zones.iter().cloned().collect(),
        secret,
        value: (!secret).then(|| doc.value.clone()),
        conflicts,
        effects: Vec::new(),
    }
}
