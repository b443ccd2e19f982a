//! Collects what pages show of a space, in addition to the API's view.

use std::{ops::Deref, sync::Arc};

use knot_core::{
    agent::Report,
    model::{PortAccess, Server, Space, Template},
    replica::Doc,
};
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, SpaceAction},
        port_access,
    },
    app::{App, cluster::server_id},
};
use knot_server_views::feed::item::{SpaceItem, report};
use serde::{Deserialize, Serialize};

use super::{Gauge, Load, SpaceRights, SpaceRow, SshTarget};

/// A space as one user sees it in a list.
#[derive(Clone)]
pub(super) struct ListedSpace {
    item: SpaceItem,
    /// The narrowest scope that contains it.
    pub(super) scope: Scope,
}

impl Deref for ListedSpace {
    type Target = SpaceItem;

    fn deref(&self) -> &SpaceItem {
        &self.item
    }
}

impl ListedSpace {
    pub(super) fn new(caller: &Caller, item: SpaceItem) -> Self {
        Self { scope: Scope::of(caller, &item.doc), item }
    }

    pub(super) fn row(&self, app: &App, caller: &Caller) -> SpaceRow {
        let SpaceItem { doc, view, .. } = &self.item;
        let may = rights(caller, doc);
        let template = app.replica.get(doc.template);
        let template = template.as_deref();
        let home = app.replica.get(server_id(doc.placement.server));
        let is_public = |port: &String| {
            port.parse()
                .is_ok_and(|port| port_access(&app.replica, doc, port) == PortAccess::Public)
        };
        SpaceRow {
            view: Arc::clone(view),
            may,
            zone: home.map(|home| named_zone(&home)).unwrap_or_default(),
            used: self.used().to_owned(),
            load: report(app, doc).map(|Report { usage, .. }| Load {
                cpu: Gauge { used: usage.millicpus, limit: template.and_then(|one| one.millicpus) },
                memory: Gauge { used: usage.memory, limit: template.and_then(|one| one.memory) },
                disk: usage.disk,
            }),
            ssh: template.filter(|_| may.enter).and_then(|template| self.ssh(app, template)),
            has_public_port: doc.port_access.keys().any(is_public),
        }
    }

    fn ssh(&self, app: &App, template: &Template) -> Option<SshTarget> {
        let gateway = app.replica.get(server_id(app.replica.me()))?;
        let (host, port) = gateway.ssh.rsplit_once(':')?;
        // Editors cannot parse the `+` in `OWNER+SPACE`.
        let login = if self.scope == Scope::Mine { &self.view.name } else { &self.view.id };
        // Only containers have their volumes at the declared paths.
        let has_one_volume = template.volumes.len() == 1 && !template.image.is_empty();
        let volume = template.volumes.values().next().filter(|_| has_one_volume);
        let directory =
            self.view.repository.as_ref().and_then(|one| one.folder.as_ref()).or(volume);
        (!template.disabled_features.contains("ssh")).then_some(SshTarget {
            login: login.clone(),
            host: host.to_owned(),
            port: port.parse().ok()?,
            directory: directory.map_or("/", String::as_str).to_owned(),
        })
    }
}

/// Returns a server's zone, or an empty string if its name tells nothing.
pub(super) fn named_zone(server: &Server) -> String {
    if is_zone_named(&server.zone, &server.name) { server.zone.clone() } else { String::new() }
}

/// Returns whether an operator has named a server's zone.
pub(super) fn is_zone_named(zone: &str, server: &str) -> bool {
    zone != server && zone != "default"
}

fn rights(caller: &Caller, space: &Doc<Space>) -> SpaceRights {
    let may = |action| permissions::may(caller, space, action);
    SpaceRights {
        enter: may(SpaceAction::Enter),
        run: may(SpaceAction::Run),
        edit: may(SpaceAction::Edit),
        share: may(SpaceAction::Share),
        relocate: may(SpaceAction::Relocate),
        delete: may(SpaceAction::Delete),
    }
}

/// The group of spaces that a list shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// The user's own.
    Mine,
    /// Those that are shared with the user.
    Shared,
    /// All that the user may see.
    #[default]
    All,
}

impl Scope {
    /// Returns the narrowest scope that contains a space.
    pub(super) fn of(caller: &Caller, space: &Space) -> Self {
        match caller.user {
            user if space.owner() == user => Self::Mine,
            user if space.is_shared_with(user) => Self::Shared,
            _ => Self::All,
        }
    }
}
