//! The checks of every result. The fuzz targets include this file too.

use std::collections::{BTreeMap, BTreeSet};

use knot_devcontainer::{Base, Ceiling, ImageName, Plan, VolumeMount};

/// The value of the user's secret.
pub(crate) const SECRET: &str = "Hunter2-Secret";

pub(crate) fn check_relative(path: &str) {
    assert!(path.split('/').all(|segment| !["", ".", ".."].contains(&segment)), "{path:?}");
}

fn check_image(image: &ImageName) {
    assert!(
        image.host != "localhost" && image.full.starts_with(&format!("{}/", image.host)),
        "{image:?}"
    );
    assert!(
        image.full.bytes().all(|c| c.is_ascii_graphic() && !b"$\"'\\".contains(&c)),
        "{image:?}"
    );
}

pub(crate) fn check_base(base: &Base) {
    let build = match base {
        Base::Image(image) => return check_image(image),
        Base::Build(build) => build,
    };
    build.images.iter().for_each(check_image);
    let paths = build.only.iter().flatten().chain([&build.context]);
    paths.filter(|path| !path.is_empty()).for_each(|path| check_relative(path));
    for line in build.dockerfile.lines() {
        let mut words = line.split_whitespace();
        let keyword = words.next().unwrap_or_default().to_uppercase();
        let flags = words.clone().take_while(|word| word.starts_with("--"));
        let mut origins: Vec<_> = flags.filter_map(|flag| flag.strip_prefix("--from=")).collect();
        origins.extend(words.next().filter(|_| keyword == "FROM"));
        for origin in origins {
            let is_listed = build.images.iter().any(|image| image.full == origin);
            let is_attached = ["download", "context"]
                .iter()
                .any(|kind| origin.starts_with(&format!("knot.invalid/{kind}:")));
            assert!(
                is_listed
                    || is_attached
                    || origin == "scratch"
                    || origin.starts_with("knot-stage-"),
                "{line}"
            );
        }
        assert!(keyword != "ONBUILD" && !line.starts_with("ADD [\"http://"), "{line}");
    }
}

fn check_mounts<'a>(
    volumes: &'a [VolumeMount],
    binds: &'a BTreeMap<String, String>,
    checkout: Option<&'a String>,
) -> BTreeSet<&'a String> {
    let mut targets = BTreeSet::new();
    for target in volumes.iter().map(|volume| &volume.path).chain(binds.keys()).chain(checkout) {
        let rest = target.strip_prefix('/').unwrap_or_default();
        check_relative(rest);
        assert!(
            ![".knot", "proc", "sys", "dev"].map(Some).contains(&rest.split('/').next()),
            "{target}"
        );
        assert!(targets.insert(target), "{target}");
    }
    binds.values().for_each(|path| check_relative(path));
    for VolumeMount { name, .. } in volumes {
        let is_valid = name.bytes().all(|c| matches!(c, b'a'..=b'z' | b'0'..=b'9' | b'-'))
            && name.len() <= 63
            && !name.ends_with('-');
        assert!(
            is_valid && (name.starts_with("repo-") || (name == "checkout" && checkout.is_none())),
            "{name}"
        );
    }
    targets
}

pub(crate) fn check_plan(plan: &Plan, ceiling: &Ceiling) {
    let targets = check_mounts(&plan.volumes, &plan.binds, Some(&plan.checkout));
    assert!(ceiling.taken.iter().all(|taken| !targets.contains(taken)));
    assert!(plan.folder.starts_with('/') && plan.services.len() <= 8);
    assert!(ceiling.any_port || plan.ports.keys().all(|port| ceiling.ports.contains(port)));
    assert!(ceiling.shm_size.is_none() || plan.shm_size <= ceiling.shm_size);
    let mut names: BTreeSet<_> = plan.volumes.iter().map(|volume| &volume.name).collect();
    let mut shown = format!(
        "{:?}",
        (&plan.checkout, &plan.folder, &plan.container_user, &plan.remote_user, &plan.directory)
    );
    shown += &format!(
        "{:?}",
        (
            &plan.volumes,
            &plan.binds,
            &plan.hosts,
            &plan.ports,
            &plan.customizations,
            &plan.omissions
        )
    );
    for service in &plan.services {
        check_mounts(&service.volumes, &service.binds, None);
        names.extend(
            service.volumes.iter().map(|volume| &volume.name).filter(|name| *name != "checkout"),
        );
        shown +=
            &format!("{:?}", (&service.user, &service.directory, &service.volumes, &service.binds));
    }
    assert!(names.len() <= 16 && !shown.contains(SECRET), "{shown}");
    let variables = plan.services.iter().flat_map(|service| service.environment.keys());
    for name in variables.chain(plan.environment.keys()).chain(plan.remote_environment.keys()) {
        assert!(
            !name.is_empty() && !name.starts_with("KNOT_") && !name.contains(['=', '\0', '\n']),
            "{name:?}"
        );
    }
    let mut texts = plan.omissions.iter().flat_map(|it| [&it.source, &it.what, &it.why]);
    assert!(plan.omissions.len() <= 100 && texts.all(|text| !text.contains(char::is_control)));
}
