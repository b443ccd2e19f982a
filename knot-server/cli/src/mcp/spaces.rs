//! The tools that list templates, and that manage spaces.

use knot_api::routes::{self, Target};
use knot_api::{
    CopySpace, CreateSpace, Desired, ExtendSpace, NewRepository, Observed, Space, Spaces, Template,
    Templates,
};
use knot_input::{duration, repository::Address};
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::{
    call::{Answer, Call, DEFAULT_WAIT, Start, repeat},
    excerpt::Excerpt,
};
use crate::{
    client::Body,
    create,
    failure::{Exit, Failure},
    input::parse_ttl,
    logs,
    wait::{Expectation, Goal, is_unfinished},
};

pub(super) async fn list_templates(call: &Call<'_>) -> Answer {
    let Templates { templates } =
        repeat(async || call.client.get(&routes::LIST_TEMPLATES.at([])).await).await?.value;
    let show = |template: Template| {
        json!({
            "name": template.name,
            "description": template.description,
            "readme": template.readme,
            "image": template.image,
            "repositories": template.repositories,
            "outgoing": template.outgoing.map_or(json!("any"), Value::from),
            "max_ttl": template.max_ttl.map(duration::format),
            "parameters": template.parameters,
        })
    };
    Ok(
        json!({ "templates": Vec::from_iter(templates.into_iter().filter(|one| !one.retired).map(show)) }),
    )
}

pub(super) async fn list(call: &Call<'_>) -> Answer {
    let Spaces { spaces } =
        repeat(async || call.client.get(&routes::LIST_SPACES.at([])).await).await?.value;
    Ok(json!({ "spaces": Vec::from_iter(spaces.iter().map(show)) }))
}

pub(super) async fn create(call: &Call<'_>) -> Answer {
    let arguments = &call.arguments;
    // An address with a password must not even be sent.
    let address = arguments
        .given("repository")
        .map(|url| Address::parse(&url).map_err(Failure::usage))
        .transpose()?;
    let (url, of_page) = address.map(|address| (address.url, address.reference)).unzip();
    let reference = arguments.given("ref").or(of_page.flatten());
    if url.is_none() && reference.is_some() {
        return Err(Failure::usage("`ref` needs `repository`: add it, or leave both out"));
    }
    let key = key_of(call);
    let name = arguments.given("name").or_else(|| url.is_none().then(|| name_for(call, &key)));
    let request = CreateSpace {
        name: name.unwrap_or_default(),
        template: arguments.text("template").to_owned(),
        start: true,
        server: None,
        parameters: arguments.texts("parameters"),
        repository: url.map(|url| NewRepository {
            url: url.to_string(),
            reference,
            ..NewRepository::default()
        }),
        ttl: ttl(call)?,
        time_zone: None,
    };
    create_and_wait(call, &routes::CREATE_SPACE.at([]), &request, &key).await
}

pub(super) async fn copy(call: &Call<'_>) -> Answer {
    let (mut request, key) = (CopySpace::default(), key_of(call));
    request.name = call.arguments.given("name").unwrap_or_else(|| name_for(call, &key));
    (request.start, request.ttl) = (true, ttl(call)?);
    create_and_wait(call, &routes::COPY_SPACE.at([call.space()]), &request, &key).await
}

async fn create_and_wait(
    call: &Call<'_>,
    target: &Target,
    request: &impl Serialize,
    key: &str,
) -> Answer {
    // The name may have belonged to a space with another image.
    call.session.shells.borrow_mut().clear();
    let space =
        repeat(async || create::space(call.client, target, request, Some(key)).await).await?;
    let space = call
        .wait(
            &Expectation::new(Goal::Running, None).with_setup(),
            space,
            call.timeout(DEFAULT_WAIT),
        )
        .await?;
    Ok(show(&space.value))
}

pub(super) async fn start(call: &Call<'_>) -> Answer {
    Ok(show(&call.start(Start::Asked, call.timeout(DEFAULT_WAIT)).await?.value))
}

pub(super) async fn stop(call: &Call<'_>) -> Answer {
    let before = call.read_space().await?.value;
    let target = routes::STOP_SPACE.at([&before.id]);
    let space = repeat(async || call.client.query::<Space>(&target, &[]).await).await?;
    let expectation = Expectation::new(Goal::Stopped, Some(&before));
    Ok(show(&call.wait(&expectation, space, call.timeout(DEFAULT_WAIT)).await?.value))
}

pub(super) async fn extend(call: &Call<'_>) -> Answer {
    let request = ExtendSpace {
        seconds: Some(parse_ttl(call.arguments.text("by")).map_err(Failure::usage)?),
        // The read finds a server that responds. A repeated extension would count twice.
        ..ExtendSpace::default()
    };
    let id = call.read_space().await?.value.id;
    let target = routes::EXTEND_SPACE.at([&id]);
    let space: Space = call.client.send(&target, Body::Json(&request)).await?.value;
    Ok(show(&space))
}

pub(super) async fn delete(call: &Call<'_>) -> Answer {
    let space = call.read_space().await?;
    match repeat(async || call.client.delete(&routes::DELETE_SPACE.at([&space.value.id])).await)
        .await
    {
        // An earlier attempt has succeeded.
        Err(failure) if failure.exit() == Exit::NotFound => {}
        deleted => deleted?,
    }
    Ok(json!({ "deleted": space.value.name }))
}

pub(super) async fn read_logs(call: &Call<'_>) -> Answer {
    let service = call.arguments.given("service");
    let query = match (&service, call.arguments.switch("setup")) {
        (Some(_), true) => {
            return Err(Failure::usage(
                "a service has no log of its set-up: omit `setup` or `service`",
            ));
        }
        (Some(_), false) => Vec::new(),
        (None, true) => vec![("kind", "provision")],
        (None, false) => vec![("kind", "container")],
    };
    let target = logs::target(call.space(), service.as_deref());
    let log = repeat(async || call.client.bytes(&target, &query).await).await?;
    let mut excerpt = Excerpt::default();
    excerpt.add(&log);
    Ok(json!({ "log": excerpt.plain_text(), "cut": excerpt.is_cut() }))
}

fn ttl(call: &Call<'_>) -> Result<Option<u64>, Failure> {
    call.arguments.given("ttl").map(|text| parse_ttl(&text).map_err(Failure::usage)).transpose()
}

fn key_of(call: &Call<'_>) -> String {
    call.arguments.given("key").unwrap_or_else(|| Uuid::new_v4().to_string())
}

/// Returns the default name of a space, which a repeated call must repeat too. Two tokens of one user can use the same key.
fn name_for(call: &Call<'_>, key: &str) -> String {
    let digest = Sha256::new().chain_update(call.client.token()).chain_update(key).finalize();
    format!("space-{}", crate::text::short_hex(&digest, 4))
}

/// Returns what to do about a space that is not in its desired state, or not ready.
fn next_step(space: &Space) -> Option<&'static str> {
    use Observed::{Created, Provisioning, Running, Starting, Stopped, Stopping, Unreachable};
    match (space.observed, space.desired) {
        (Unreachable, _) if space.enterable => Some(
            "Its server does not answer. Commands and files still work, so push or return your results now.",
        ),
        (Unreachable, _) => Some(
            "Its server does not answer. Call list_spaces in a minute. If nothing changes, ask your user to check the space, and to run `knot space continue` if its server is lost.",
        ),
        (Provisioning | Starting | Running | Stopping, Desired::Stopped) => {
            Some("It has not stopped yet. Call stop_space to wait for it.")
        }
        (Created | Provisioning | Starting, _) | (Stopping | Stopped, Desired::Running) => {
            Some("It is not ready yet. Call start_space to wait for it.")
        }
        _ if space.has_failed_setup() => Some(
            "Its set-up has failed: see `cause`. Once that is resolved, call start_space with `restart`.",
        ),
        _ if is_unfinished(space) => Some(
            "It accepts commands, but its set-up still runs. Call start_space to wait for that.",
        ),
        _ => None,
    }
}

fn show(space: &Space) -> Value {
    let repository = space.repository.as_ref();
    let fields = [
        ("name", json!(space.name)),
        ("id", json!(space.id)),
        ("template", json!(space.template)),
        ("state", json!(space.observed)),
        ("cause", json!(space.cause)),
        ("next", json!(next_step(space))),
        ("repository", json!(repository.map(|repository| &repository.url))),
        ("directory", json!(repository.and_then(|repository| repository.folder.as_ref()))),
        ("deleted_at", json!(space.deadline.as_ref().map(|deadline| &deadline.at))),
        ("idle_timeout", json!(space.idle_timeout.map(duration::format))),
        ("refused_hosts", json!(Some(&space.refused).filter(|hosts| !hosts.is_empty()))),
    ];
    fields.into_iter().filter(|(_, value)| !value.is_null()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_set_up_keeps_the_state_and_is_named_in_the_next_step() {
        let problems = vec!["the build failed".to_owned()];
        let setup = Some(knot_api::Setup { problems, ..Default::default() });
        let (desired, observed) = (Desired::Running, Observed::Running);
        let shown = show(&Space { desired, observed, setup, ..Space::default() });
        assert_eq!(shown["state"], "running");
        assert!(shown["next"].as_str().unwrap().starts_with("Its set-up has failed"));
    }

    #[test]
    fn a_space_that_is_not_as_desired_comes_with_a_next_step() {
        let next = |desired, observed, enterable| {
            let shown = show(&Space { desired, observed, enterable, ..Space::default() });
            shown["next"].as_str().map(str::to_owned)
        };
        for (desired, observed, enterable, words) in [
            (Desired::Running, Observed::Unreachable, false, "knot space continue"),
            (Desired::Running, Observed::Unreachable, true, "still work"),
            (Desired::Running, Observed::Stopped, false, "start_space"),
            (Desired::Stopped, Observed::Running, true, "stop_space"),
        ] {
            assert!(next(desired, observed, enterable).unwrap().contains(words), "{words}");
        }
        assert_eq!(next(Desired::Running, Observed::Running, true), None);
        assert_eq!(next(Desired::Stopped, Observed::Stopped, false), None);
    }
}
