//! The files that a space has set aside, as rows among its backups.

use knot_api::{AsideVolume, SetAside, SpaceBackup};
use knot_core::{model::Space, replica::Doc};
use knot_facts::aside::{Aside, Disk};
use knot_server_rules::spaces::backups::aside::{backup_of, check, name_of, visible};
use knot_server_state::{
    access::Caller,
    app::{App, cluster::server_name},
};

/// Returns the sets that a caller may see, newest first.
pub fn all(app: &App, caller: &Caller, space: &Doc<Space>) -> Vec<SpaceBackup> {
    visible(app, caller, space).iter().map(|files| show(app, caller, space, files)).collect()
}

fn show(app: &App, caller: &Caller, space: &Doc<Space>, files: &Aside) -> SpaceBackup {
    let is_requested = |disk: &Disk| {
        let reference = disk.reference(space);
        space.volume_restores.values().any(|one| *one == reference)
    };
    SpaceBackup {
        id: files.set.id.clone(),
        keeper: Some(server_name(app, files.server)),
        time: files.set.time.map(|time| time.to_string()).unwrap_or_default(),
        reason: files.set.reason.to_string(),
        size: files.disks.iter().filter_map(|disk| disk.size).fold(0, u64::saturating_add),
        complete: true,
        kept_as: vec!["set-aside".to_owned()],
        refusal: check(caller, space, files).err().map(|problem| problem.detail),
        set_aside: Some(SetAside {
            volumes: files.disks.iter().map(|disk| volume(app, disk)).collect(),
            backup: backup_of(app, space, files).map(|backup| backup.reference.id),
            requested: files.disks.iter().any(is_requested),
        }),
        ..SpaceBackup::default()
    }
}

fn volume(app: &App, disk: &Disk) -> AsideVolume {
    AsideVolume {
        name: name_of(disk).to_owned(),
        engine_id: disk.name.clone(),
        size: disk.size,
        service: disk.plain().map(|one| one.service.clone()).unwrap_or_default(),
        unused: disk.is_unused && disk.plain().is_some_and(|one| !one.cache),
        target: disk.target(&app.replica).map(|one| one.name.clone()),
        targets: disk.targets(&app.replica).iter().map(|one| one.name.clone()).collect(),
    }
}
