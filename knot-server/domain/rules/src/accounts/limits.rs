//! Changes the limits of a user, of a group's members, and of all users. `spaces::quota` enforces them.

use knot_api::{Limits, amount};
use knot_core::{
    model::{Amount, Amounts, DefaultLimits, Group, Resource, User},
    replica::Doc,
};
use knot_input::{keyword, size};
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    problem::{Code, Problem},
};
use knot_templates::rules::check_size;

use super::{groups, users};

/// Changed limits: `None` removes a limit.
type Changes = Vec<(Resource, Option<Amount>)>;

/// Changes a user's own limits, and returns the user's new state.
pub async fn edit_user(
    app: &App,
    caller: &Caller,
    key: &str,
    wanted: &Limits,
) -> Result<Doc<User>, Problem> {
    let user = users::find_to_change(app, caller, key)?;
    let changes = parse(wanted)?;
    let edit = app.replica.edit(user.id(), caller.author(), move |edit| {
        let (before, after) = (edit.limits.clone(), changed(&edit.limits, changes));
        edit.replace(User::limits, &before, &after);
        Ok(())
    });
    edit.await?;
    tracing::info!(user = %user.id(), by = %caller.user, "limits of a user changed");
    app.replica.get(user.id()).ok_or_else(Problem::internal)
}

/// Changes the limits of a group's members, and returns the group's new state.
pub async fn edit_group(
    app: &App,
    caller: &Caller,
    name: &str,
    wanted: &Limits,
) -> Result<Doc<Group>, Problem> {
    let group = groups::find_to_change(app, caller, name)?;
    let changes = parse(wanted)?;
    let edit = app.replica.edit(group.id(), caller.author(), move |edit| {
        let (before, after) = (edit.limits.clone(), changed(&edit.limits, changes));
        edit.replace(Group::limits, &before, &after);
        Ok(())
    });
    edit.await?;
    tracing::info!(group = %group.id(), by = %caller.user, "limits of a group changed");
    app.replica.get(group.id()).ok_or_else(Problem::internal)
}

/// Changes the limits of all users for whom no other limit applies.
pub async fn edit_default(app: &App, caller: &Caller, wanted: &Limits) -> Result<(), Problem> {
    permissions::check(caller, Action::Users)?;
    let changes = parse(wanted)?;
    let edit = app.replica.put(DefaultLimits::id(), caller.author(), move |edit| {
        let (before, after) = (edit.limits.clone(), changed(&edit.limits, changes));
        edit.replace(DefaultLimits::limits, &before, &after);
        Ok(())
    });
    edit.await?;
    tracing::info!(by = %caller.user, "default limits changed");
    Ok(())
}

/// Returns limits in the API's form. A request with the same values changes nothing.
pub fn show(limits: &Amounts) -> Limits {
    let text = |resource: Resource| {
        let limit = *limits.get(&resource)?;
        Some(match (resource, limit) {
            (Resource::Memory | Resource::Disk, Amount::Number(bytes)) => size::format(bytes),
            _ => amount(resource.as_str(), limit.number()),
        })
    };
    Limits {
        spaces: text(Resource::Spaces),
        running: text(Resource::Running),
        cpus: text(Resource::Cpus),
        memory: text(Resource::Memory),
        disk: text(Resource::Disk),
    }
}

fn parse(wanted: &Limits) -> Result<Changes, Problem> {
    let Limits { spaces, running, cpus, memory, disk } = wanted;
    let fields = [
        (Resource::Spaces, spaces),
        (Resource::Running, running),
        (Resource::Cpus, cpus),
        (Resource::Memory, memory),
        (Resource::Disk, disk),
    ];
    let given = fields.into_iter().filter_map(|(resource, text)| Some((resource, text.as_ref()?)));
    let parse = |(resource, text): (Resource, &String)| {
        parse_limit(resource, text.trim()).map(|limit| (resource, limit))
    };
    given.map(parse).collect()
}

fn parse_limit(resource: Resource, text: &str) -> Result<Option<Amount>, Problem> {
    let number = match (resource, keyword::normal(text).as_str()) {
        (_, "") => return Ok(None),
        (_, "unlimited") => return Ok(Some(Amount::Unlimited)),
        (Resource::Spaces | Resource::Running, _) => text
            .parse::<u64>()
            .map_err(|_| format!("invalid number of spaces `{text}`: expected a number such as 5")),
        (Resource::Cpus, _) => size::parse_cpus(text).map_err(|error| error.to_string()),
        (Resource::Memory | Resource::Disk, _) => {
            match size::parse(text).map_err(|error| error.to_string()) {
                Ok(bytes @ 1..) => check_size(bytes).map(|()| bytes),
                other => other,
            }
        }
    };
    let number = number.map_err(|why| {
        let detail = format!("{why}, or `unlimited`");
        Problem::new(Code::InvalidValue, detail).of_field(resource.as_str())
    })?;
    Ok(Some(Amount::Number(number)))
}

fn changed(limits: &Amounts, changes: Changes) -> Amounts {
    let mut limits = limits.clone();
    for (resource, limit) in changes {
        match limit {
            Some(limit) => limits.insert(resource, limit),
            None => limits.remove(&resource),
        };
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_that_are_shown_can_be_sent_back() {
        let limits = Amounts::from([
            (Resource::Spaces, Amount::Number(5)),
            (Resource::Running, Amount::Unlimited),
            (Resource::Cpus, Amount::Number(2_500)),
            (Resource::Memory, Amount::Number(3 << 29)),
        ]);
        let shown = show(&limits);
        let texts = [&shown.spaces, &shown.running, &shown.cpus, &shown.memory, &shown.disk];
        let texts = texts.map(|text| text.as_deref().unwrap_or_default());
        assert_eq!(texts, ["5", "unlimited", "2.5", "1536m", ""]);
        assert_eq!(changed(&Amounts::new(), parse(&shown).unwrap()), limits);
        let without = Limits { spaces: Some(String::new()), ..Limits::default() };
        assert!(!changed(&limits, parse(&without).unwrap()).contains_key(&Resource::Spaces));
    }

    #[test]
    fn an_invalid_limit_names_its_field() {
        for (resource, text) in [
            (Resource::Spaces, "-1"),
            (Resource::Cpus, "two"),
            (Resource::Disk, "lots"),
            (Resource::Memory, "64"),
        ] {
            let problem = parse_limit(resource, text).unwrap_err();
            assert_eq!(problem.field.as_deref(), Some(resource.as_str()));
            assert!(problem.detail.ends_with(", or `unlimited`"), "{}", problem.detail);
        }
    }
}
